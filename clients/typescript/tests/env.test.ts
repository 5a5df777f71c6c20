/** The options of fromEnv. The table of variables for all clients is in cmd/ticketing/conform. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { compileFunction } from "node:vm";

import { Client, type FromEnvOptions } from "../src/index.js";
import { root, startServer } from "./server.js";

test("fromEnv takes no address, secret or TLS option", () => {
  const env = { TICKETING_ADDR: "127.0.0.1:1" };
  for (const options of ["127.0.0.1:1", ["127.0.0.1:1"], null, env, { env, secret: "s" }, { env, tls: true }]) {
    assert.throws(() => Client.fromEnv(options as FromEnvOptions), /takes only \{ env, name \}/);
  }
  assert.throws(() => Client.fromEnv({ env: { ...env, AUTH_SECRET: 7 as never } }), /AUTH_SECRET .* must be a string/);
});

test("the README's example hides the AUTH_SECRET of Auth.js", async (t) => {
  const server = await startServer({ MAX_HOLD: "1h" });
  t.after(server.stop);
  const readme = readFileSync(new URL("clients/typescript/README.md", root), "utf8");
  const [, example] = /Auth\.js.*?```js(.*?)```/s.exec(readme)!;
  const create = compileFunction(`${example} return client;`, ["Client", "process"]);
  await using client: Client = create(Client, { env: { TICKETING_ADDR: server.address, AUTH_SECRET: "of Auth.js" } });
  assert.ok(await client.hold("k", (ticket) => ticket.held));
});
