import { fork } from "node:child_process";

// Each child is a host whose clock is late by so many milliseconds.
const late = Number(process.argv[2] ?? 0);
const RealDate = Date;
globalThis.Date = class extends RealDate {
  constructor(...args) {
    super(...(args.length > 0 ? args : [RealDate.now() - late]));
  }
  static now() {
    return RealDate.now() - late;
  }
};

const ticks = new Map();

function count({ tick, runs }) {
  const outcomes = [...(ticks.get(tick) ?? []), runs];
  ticks.set(tick, outcomes);
  if (outcomes.length === 3) console.log(String(outcomes.reduce((a, b) => a + b)));
}

function tell(context, runs) {
  const outcome = { tick: context.date.toISOString(), runs };
  if (process.send) process.send(outcome);
  else count(outcome);
}

function report(context) {
  tell(context, 1);
}

// EXAMPLE

for (const task of cron.getTasks().values()) task.on("execution:skipped", (context) => tell(context, 0));
if (!process.send) for (const ms of ["300", "600"]) fork(process.argv[1], [ms]).on("message", count);
setTimeout(process.exit, 600_000); // if the test is gone
