"""Checks the lease clock's model, and exits 1 if a verdict is not the expected one. `make lease-model` runs it."""

from __future__ import annotations

import argparse
import sys

from z3 import And, Or

from model import Model, Origin, Rule
from solver import MAX_STEPS, Run, find_run, is_invariant
from state import LEADING, NODES, PROPOSER, Condition, State

PROVED, EARLY, NOT_FOUND = "proved", "EARLY", f"none in {MAX_STEPS}"

ALL_RULES = frozenset(Rule)
CLOCK_RULES = frozenset({Rule.SETBACK, Rule.INSTALL, Rule.STAMP, Rule.MAX})

# Without any one of these rules, a lease that is counted from that origin can end early.
NEEDED = {
    Origin.REQUEST: CLOCK_RULES,
    Origin.COMMIT: CLOCK_RULES | {Rule.AGREE, Rule.PAUSE},
    Origin.PROMPT_REPLY: ALL_RULES - {Rule.LIMIT},
}


def judge(model: Model) -> tuple[str, Run | None]:
    """Return the verdict, and the counterexample if there is one."""
    if model.origin.is_promised and is_invariant(model):
        return PROVED, None
    run = find_run(model, model.ends_early)
    return EARLY if run else NOT_FOUND, run


def show(run: Run) -> None:
    print(f"{'real time':>13}" + "".join(f"{f'clock of {i}':>13}" for i in NODES) + "  after this step")
    for moment in run.moments:
        print("".join(f"{value:13.3f}" for value in (moment.now, *moment.readings)) + f"  {moment.step}")
    print(f"    The lease ends as if it had begun at {run.lease_began_at:.3f} s.")


def successor_serves(s: State) -> Condition:
    """The holder has its reply, and another node serves the lease."""
    return And(s.confirmed, s.inherited, Or([s.nodes[i].role == LEADING for i in NODES if i != PROPOSER]))


def check_proof(rules: frozenset[Rule]) -> bool:
    """Prove the promises. A model in which no later leader ever serves would prove them too, so rule that out."""
    passed = True
    for origin in Origin.REQUEST, Origin.COMMIT:
        model = Model(origin, rules)
        verdict, counterexample = judge(model)
        print(f"No lease ends early, counted from the {origin.value}: {PROVED if verdict == PROVED else 'NOT PROVED'}")
        if counterexample:
            show(counterexample)
        is_reached = find_run(model, successor_serves) is not None
        print(f"    A later leader can serve the lease: {'yes' if is_reached else 'NO'}")
        passed &= verdict == PROVED and is_reached
    return passed


def check_row(label: str, removed: frozenset[Rule], remark: str) -> bool:
    passed = True
    print(f"{label:13}", end="")
    for origin, needed in NEEDED.items():
        expected = PROVED if origin.is_promised else NOT_FOUND
        if removed & needed:
            expected = EARLY
        verdict, _ = judge(Model(origin, ALL_RULES - removed))
        if verdict != expected:
            passed = False
            remark += f" (UNEXPECTED for the {origin.value}: want {expected})"
        print(f"{verdict:14}", end="")
    print(remark, flush=True)
    return passed


def check_table() -> bool:
    """Remove each rule in turn. Then show that a lease which is counted from the reply can end early."""
    print(f"{'without':13}" + "".join(f"{origin.value:14}" for origin in NEEDED))
    rows = [check_row("nothing", frozenset(), "")]
    rows += [check_row(rule.name.lower(), frozenset({rule}), rule.value) for rule in Rule]
    rows.append(check_row("all margins", ALL_RULES - CLOCK_RULES, "all but the first four rules"))

    model = Model(Origin.REPLY, ALL_RULES)
    run = find_run(model, lambda s: model.ends_early(s, by=60))
    print(f"Counted from the reply, a lease can end over 60 s early, which is not ruled out: {'yes' if run else 'NO'}")
    if run:
        show(run)
    return all(rows) and run is not None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    names = [rule.name.lower() for rule in Rule]
    parser.add_argument("--without", choices=names, action="append", default=[], help="try the proof without a rule")
    parser.add_argument("--table", action="store_true", help="also remove each rule in turn; takes minutes")
    args = parser.parse_args()
    passed = check_proof(ALL_RULES - {Rule[name.upper()] for name in args.without})
    if args.table:
        passed &= check_table()
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
