/** A real server for tests: the program that TICKETING names, or bin/ticketing of the repository. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

// These may name a real cluster, and the commands that tests start would read them.
const tlsVariables = ["TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY"];
for (const name of ["TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE", ...tlsVariables]) delete process.env[name];

/** The repository, from build/tests. */
export const root = new URL("../../../../", import.meta.url);
export const program = process.env.TICKETING ?? fileURLToPath(new URL("bin/ticketing", root));

export async function startServer(more = {}) {
  const env = {
    LISTEN_ADDR: "127.0.0.1:0",
    ADMIN_ADDR: "",
    STATE_DIR: "",
    LOG_LEVEL: "error",
    DRAIN_TIMEOUT: "0s",
    MAX_CONNECTIONS: "100", // the default needs more open files than some machines allow
    ...more,
  };
  const server = spawn(program, ["serve"], { env, stdio: ["ignore", "pipe", "inherit"] });
  const [line] = (await once(createInterface({ input: server.stdout }), "line")) as [string]; // client 127.0.0.1:41234
  const stopBy = (signal: NodeJS.Signals) => () => {
    server.kill(signal);
    return once(server, "exit");
  };
  return { address: line.split(" ")[1]!, stop: stopBy("SIGTERM"), crash: stopBy("SIGKILL") };
}

/** Addresses at which a connect hangs, as if their hosts were down. Their process accepts nothing, and each backlog is full. */
export async function startDeadHosts(count: number): Promise<{ addresses: string[]; stop: () => void }> {
  const script = `
    const servers = Array.from({ length: ${count} }, () => net.createServer().listen({ host: "127.0.0.1", port: 0, backlog: 1 }));
    Promise.all(servers.map((server) => events.once(server, "listening"))).then(() => {
      fs.writeSync(1, servers.map((server) => server.address().port) + "\\n");
      fs.readSync(0, Buffer.alloc(1));
      process.exit();
    });`;
  const child = spawn(process.execPath, ["--eval", script], { stdio: ["pipe", "pipe", "inherit"] });
  const [line] = (await once(createInterface({ input: child.stdout }), "line")) as [string];
  const ports = line.split(",").map(Number);
  const fillers = [...ports, ...ports].map((port) => connect(port, "127.0.0.1").on("error", () => {}));
  await Promise.all(fillers.map((socket) => once(socket, "connect")));
  const stop = () => {
    for (const socket of fillers) socket.destroy();
    child.kill();
  };
  return { addresses: ports.map((port) => `127.0.0.1:${port}`), stop };
}

export interface Relay {
  address: string;
  /** Close all connections, and lead new ones to this server. */
  to: (address?: string) => void;
  /** From the first request that matches, deliver nothing and close nothing, as a frozen server does. */
  freezeAt: (request: RegExp) => Promise<void>;
  stop: () => void;
}

/** An address that leads to a server, and then to another one: as if a server was restarted. At first there is none. */
export async function startRelay(): Promise<Relay> {
  const sockets = new Set<Socket>();
  let port = 0;
  let frozen = false;
  let watch = (_request: string) => {};
  const relay = createServer({ allowHalfOpen: true }, (socket) => {
    sockets.add(socket);
    socket.on("error", () => {}).on("close", () => sockets.delete(socket));
    if (frozen) return;
    if (port === 0) {
      socket.destroy();
      return;
    }
    const server = connect(port, "127.0.0.1").on("error", () => {});
    server.on("data", (data) => frozen || socket.write(data)).on("close", () => frozen || socket.destroy());
    socket.on("end", () => frozen || server.end()).on("close", () => server.destroy());
    socket.on("data", (data) => {
      watch(data.toString("latin1"));
      if (!frozen) server.write(data);
    });
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  const to = (address = ":0") => {
    port = Number(address.split(":")[1]);
    for (const socket of sockets) socket.destroy();
  };
  const freezeAt = (request: RegExp) =>
    new Promise<void>((resolve) => {
      watch = (data) => {
        frozen ||= request.test(data);
        if (frozen) resolve();
      };
    });
  const stop = () => {
    to();
    relay.close();
  };
  return { address: `127.0.0.1:${(relay.address() as AddressInfo).port}`, to, freezeAt, stop };
}

/** Run a check of what the client does within a second. If it fails and has taken that long, the machine may have stalled. */
export async function conclusive(check: (attempt: number) => Promise<unknown>): Promise<void> {
  for (let attempt = 0; ; attempt++) {
    const start = performance.now();
    try {
      await check(attempt);
      return;
    } catch (error) {
      if (performance.now() - start < 900 || attempt === 5) throw error;
    }
  }
}
