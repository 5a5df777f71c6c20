/**
 * Reports that a scheduled job's work exits with 0, which looks like a success, and is none (client-rules.md §13.3).
 *
 * The process has the exit listener only while such work runs.
 */
import type { Ticket } from "./ticket.js";

const running = new Set<Ticket>();

/** Watch for an exit until `unwatchExit`. */
export function watchExit(ticket: Ticket): void {
  if (running.size === 0) process.on("exit", logCleanExit);
  running.add(ticket);
}

/** Stop watching for a ticket. It does nothing for one that is not watched. */
export function unwatchExit(ticket: Ticket): void {
  if (running.delete(ticket) && running.size === 0) process.off("exit", logCleanExit);
}

function logCleanExit(code: number): void {
  if (Number(process.exitCode ?? code) !== 0) return; // an earlier listener may have set exitCode
  for (const ticket of running) {
    if (!ticket.isUnfinished) continue;
    // Node.js would no longer print a warning of process.emitWarning.
    console.error(
      `ticketing: the job ${JSON.stringify(ticket.key)} has exited inside its work, so its run is unfinished, and ` +
        "another host may repeat it; if the work was complete, await ticket.keep(ms) before that exit, or run the " +
        "whole program under `ticketing lock --keep`",
    );
  }
}
