/**
 * The short limit on the TCP connect of a client's first dial (client-rules.md §4).
 *
 * Node.js tries the addresses of a name one after another, and limits every attempt but the last, with a timeout that
 * the program can set. So this module limits only the last one.
 */
import type { Socket } from "node:net";

import { clearTimeout, setImmediate, setTimeout } from "./timers.js";

/** In milliseconds. The kernel of even a busy server accepts at once. */
const FIRST_CONNECT_TIMEOUT = 400;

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
