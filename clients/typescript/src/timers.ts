/** Real timers, whatever a test's fake timers put into the globals. The server's time goes on regardless. */
import * as timers from "node:timers";

// Some tools also replace the functions of that module, so these are taken at once.
export const { setTimeout, clearTimeout, setImmediate } = timers;

const isFake = "clock" in process.nextTick || "_isMockFunction" in process.nextTick;

/** Run something when the promise callbacks that are due have run. */
export const soon: (callback: () => void) => unknown = isFake ? setImmediate : process.nextTick;
