/** Real timers, even if a test has installed fake ones. Leases expire in real time. */
import * as timers from "node:timers";

// Some tools also replace the functions of node:timers, so capture them at import.
export const { setTimeout, clearTimeout, setImmediate } = timers;

// Sinon's fake timers, which Jest and Vitest use too, add `clock`. Jest's mocks add `_isMockFunction`.
const isFake = "clock" in process.nextTick || "_isMockFunction" in process.nextTick;

/** Run a callback after the pending promise callbacks. */
export const soon: (callback: () => void) => unknown = isFake ? setImmediate : process.nextTick;
