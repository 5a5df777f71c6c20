import { uptime } from "node:os";
import { performance } from "node:perf_hooks"; // fake timers replace the global one

// Node's own clock may stand still while the machine is suspended. The wall clock does not: when the two drift apart, the
// uptime of Linux tells whether the machine was suspended or the wall clock was set.
const knowsSuspension = process.platform === "linux";
const UPTIME_RESOLUTION = 10;
const SUSPENSION_MIN = 50;

const bootTime = () => (knowsSuspension ? uptime() * 1000 - performance.now() : 0);
const bootTimeAtStart = bootTime();
let wallTime = Date.now() - performance.now();
let suspended = 0;

/** Return a time in whole milliseconds that goes on while the machine is suspended. */
export function now(): number {
  const time = performance.now();
  const wall = Date.now() - time;
  if (Math.abs(wall - wallTime) > SUSPENSION_MIN / 2) {
    wallTime = wall;
    const more = bootTime() - bootTimeAtStart;
    if (more > suspended + SUSPENSION_MIN) suspended = more + UPTIME_RESOLUTION;
  }
  return Math.floor(time + suspended);
}
