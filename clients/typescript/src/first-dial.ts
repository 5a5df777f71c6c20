/**
 * The short limit on a client's first dial (client-rules.md §4). Each IP address gets it for its TCP connect.
 *
 * Node.js tries the addresses of a name one after another, and limits every attempt but the last. So this module
 * limits the last one.
 */
import type { Socket } from "node:net";

import { clearTimeout, setImmediate, setTimeout } from "./timers.js";

/** In milliseconds. The kernel of even a busy server accepts at once. */
const FIRST_CONNECT_TIMEOUT = 400;

/** The socket options that limit the attempts before the last. */
export const FIRST_DIAL_OPTIONS = { autoSelectFamilyAttemptTimeout: FIRST_CONNECT_TIMEOUT };

/** Call `timedOut` if the connect to the last of `ips`, which the socket is about to try, takes too long. */
export function limitLastAttempt(socket: Socket, ips: string[], timedOut: () => void): void {
  let remaining = ips.length;
  if (remaining === 1) {
    limitAttempt(socket, timedOut);
    return;
  }
  socket.on("connectionAttempt", () => {
    remaining--;
    if (remaining === 0) limitAttempt(socket, timedOut);
  });
}

/** A blocked event loop must not count: so the timer starts after the SYN, and the loop polls before the verdict. */
function limitAttempt(socket: Socket, timedOut: () => void): void {
  const check = () => {
    if (socket.connecting) timedOut();
  };
  setImmediate(() => {
    if (!socket.connecting) return;
    const timer = setTimeout(() => setImmediate(check), FIRST_CONNECT_TIMEOUT).unref();
    for (const event of ["connect", "close"]) socket.once(event, () => clearTimeout(timer));
  });
}
