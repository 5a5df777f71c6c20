import { randomUUID } from "node:crypto";
import { subscribe } from "node:diagnostics_channel";
import { readFileSync, writeFileSync } from "node:fs";

const override = process.env.OVERRIDE ? `process.env.TICKETING_ADDR = "${process.env.OVERRIDE}";` : ""; // as a .env file can
writeFileSync("app.mjs", `import { Client } from "ticketing-client"; ${override} export const locks = Client.fromEnv();`);
for (const name of ["ADDR", "TLS_CA", "TLS_CERT", "TLS_KEY"]) process.env[`TICKETING_${name}`] = "of production";
process.env.AUTH_SECRET = process.env.AUTH_SECRET_FILE = process.env.ADMIN_TOKEN_FILE = "of production";

// EXAMPLE

for (const turn of [1, 2, 3]) {
  test(`test ${turn} of the application starts with free keys, and leaves every kind of hold`, async () => {
    const terms = { budgetMs: 0, waitMs: 0, leaseMs: 250_000 };
    await app.locks.acquire("report", terms);
    await app.locks.acquire("--help", terms);
    await app.locks.hold("kept", { waitMs: 0, keepMs: 3_600_000 }, () => {});
    await app.locks.acquireSet(["a", "b"], terms);
    for (let permit = 0; permit < 3; permit++) await app.locks.acquire("permits", { ...terms, limit: 3 });
    await new Promise((holding, reject) => {
      app.locks.hold("unfinished", { waitMs: 0 }, () => new Promise(() => holding())).catch(reject);
    });
  });
}

test("the server exits although a child outlives the test", { timeout: 60_000 }, async (t) => {
  let exited;
  subscribe("child_process", (message) => {
    exited ??= once(message.process, "exit"); // the first child is the server
  });
  await t.test("fixture", async (inner) => {
    await newLocks(inner);
    const child = spawn("cat");
    t.after(() => child.kill());
  });
  assert.deepEqual(await exited, [0, null]);
});

const secondKey = 'await client.acquire("second", { budgetMs: 0, waitMs: 0 });';

/** Imports an example of the client with one statement of its work replaced, while "second" is held. */
async function runExample(t, name, statement, replacement) {
  const locks = await newLocks(t);
  await locks.acquire("second", { budgetMs: 0, leaseMs: 250_000 });
  const text = readFileSync(`${process.env.CLONE}/clients/typescript/examples/${name}.ts`, "utf8");
  assert.ok(text.includes(statement));
  globalThis.locks = locks;
  process.argv[2] = "0"; // any port
  const file = `./${randomUUID()}.mjs`;
  const program = text.replace(statement, replacement).replace(/new Client\(.*\)|Client\.fromEnv\(\)/, "globalThis.locks");
  writeFileSync(file, program.replace("const server", "export const server"));
  return import(file);
}

test("errors.ts reports failed work", async (t) => {
  const run = runExample(t, "errors", 'console.log("this host writes the report");', secondKey);
  await assert.rejects(run, { name: "WaitTimeoutError" });
});

for (const [fault, work] of Object.entries({
  "failed work": secondKey,
  "a lost lock": "await client.release(ticket.key, ticket.token);",
})) {
  test(`web.ts reports ${fault}`, async (t) => {
    const { server } = await runExample(t, "web", "began = true;", `began = true; ${work}`);
    t.after(() => server.close());
    if (!server.listening) await once(server, "listening");
    const response = await fetch(`http://127.0.0.1:${server.address().port}/7`);
    assert.equal(response.status, 500, await response.text());
  });
}

test("web.ts locks the same key whatever the query or the escapes", async (t) => {
  const { server } = await runExample(t, "web", "began = true;", "return ticket.key;");
  t.after(() => server.close());
  if (!server.listening) await once(server, "listening");
  for (const path of ["/7", "/7?page=2", "/%37"]) {
    const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`);
    assert.equal(await response.text(), "customer/7");
  }
});
