/** Real timers, even if a test has installed fake ones. Leases expire in real time. */
import * as timers from "node:timers";

// Some tools also replace the functions of node:timers, so capture them at import.
export const { setTimeout, clearTimeout, setImmediate } = timers;

const isFake = "clock" in process.nextTick || "_isMockFunction" in process.nextTick;

/** Run a callback after the pending promise callbacks. */
export const soon: (callback: () => void) => unknown = isFake ? setImmediate : process.nextTick;
