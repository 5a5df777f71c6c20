/** Plays the server for a core without I/O. The tests say what time it is, and what the server answers. */
import { encodeToken } from "../src/codec.js";
import { Core } from "../src/core.js";
import { Secrets } from "../src/secrets.js";
import type { Session } from "../src/session.js";
import { newHello } from "../src/settings.js";

export const newCore = (...addresses: string[]) => new Core(addresses, new Secrets(), false, newHello());

/** Return the replies to both hellos. `maxHold` is in seconds. */
export const welcome = (maxHold = 3600n) => `H${encodeToken(maxHold)}1+2\nH${encodeToken(maxHold)}2\n`;

/** Return the newest connection. It has sent its hellos, which are unanswered. */
export function greet(core: Core, now: number): Session {
  core.advance(now);
  const session = core.changed.findLast((one) => !one.connected && !one.closed)!;
  session.handleConnected(now);
  session.handleData("none 12345678\n", now);
  session.takeOutput();
  core.advance(now);
  return session;
}

/** Return the newest connection. Its hellos are answered, and it has taken what was queued. */
export function connect(core: Core, now: number): Session {
  const session = greet(core, now);
  session.handleData(welcome(), now);
  core.advance(now);
  return session;
}
