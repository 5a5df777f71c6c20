import { uptime } from "node:os";
import { performance } from "node:perf_hooks"; // fake timers replace the global one

// Leases expire during a suspend, but Node's monotonic clock may stop. The wall clock does not. When the two drift
// apart, Linux's uptime tells whether the machine was suspended or the wall clock was set. All times are milliseconds.
const knowsSuspension = process.platform === "linux";
const UPTIME_RESOLUTION = 10; // Linux reports the uptime in steps of this size
const SUSPENSION_MIN = 50; // a shorter suspend is ignored

/** How far the uptime is ahead of the monotonic clock. A suspend increases this. */
const uptimeOffset = () => (knowsSuspension ? uptime() * 1000 - performance.now() : 0);
const uptimeOffsetAtStart = uptimeOffset();
let wallOffset = Date.now() - performance.now(); // the wall clock's offset at its last jump
let suspended = 0; // the total time suspended so far

/** Return monotonic whole milliseconds, including the time for which the machine was suspended. */
export function now(): number {
  const time = performance.now();
  const wall = Date.now() - time;
  // Consult the uptime only after the wall clock has jumped against the monotonic clock.
  if (Math.abs(wall - wallOffset) > SUSPENSION_MIN / 2) {
    wallOffset = wall;
    const more = uptimeOffset() - uptimeOffsetAtStart;
    // `more` is the total time suspended. Round it up, so that leases expire early rather than late.
    if (more > suspended + SUSPENSION_MIN) suspended = more + UPTIME_RESOLUTION;
  }
  return Math.floor(time + suspended);
}
