import assert from "node:assert/strict";
import { mock } from "node:test";
import { Client, WaitTimeoutError } from "ticketing-client";

const client = new Client("127.0.0.1:5225"); // never connects
const report = () => client.hold("report", (ticket) => `written under ${ticket.token}`);

const ticket = { token: 7n, held: true, signal: new AbortController().signal };
mock.method(client, "hold", async (_key: string, work: (ticket: object) => unknown) => work(ticket));
assert.equal(await report(), "written under 7");

mock.method(client, "hold", () => Promise.reject(new WaitTimeoutError()));
await assert.rejects(report, WaitTimeoutError);
