/**
 * A client for the Ticketing lock server.
 *
 * For readers: `core.ts` is the client without I/O, a state machine. `connection.ts` is the handshake of one connection,
 * `link.ts` adds the calls on it, and `outcomes.ts` interprets their replies. `runner.ts` connects them to sockets, and
 * `client.ts` has the calls. `codec.ts` has the frames, and `route.ts` chooses the server.
 */
export { Client } from "./client.js";
export * from "./errors.js";
export type { KeyInfo } from "./inspect.js";
export { key } from "./key.js";
export type { ClientOptions, HoldOptions, LeadOptions, LockOptions, WorkOptions } from "./options.js";
export { Ticket, type Tickets } from "./ticket.js";
