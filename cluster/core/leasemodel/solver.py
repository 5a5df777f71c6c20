"""The two questions that z3 answers about the model: does the invariant always hold, and can a state be reached?"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import z3

from model import Model
from state import Condition, Number, State, unknown_state, values

MAX_STEPS = 7  # the length of the longest run that find_run tries


@dataclass(frozen=True)
class Transition:
    """One step from a state to the next. The solver chooses which."""

    formula: Condition
    choice: Number  # an index into names
    names: list[str]


@dataclass(frozen=True)
class Moment:
    step: str  # the step that has led to it
    now: float
    readings: list[float]  # of each node's clock


@dataclass(frozen=True)
class Run:
    moments: list[Moment]
    lease_began_at: float


def is_invariant(model: Model) -> bool:
    """Prove by induction: the invariant holds at first, and no step leads from a state with it to one without."""
    before, after = unknown_state(0), unknown_state(1)
    if _is_possible(z3.Solver(), model.initial(before), z3.Not(model.invariant(before))):
        return False
    step = _transition(model, before, after, 1).formula
    return not _is_possible(z3.Solver(), model.invariant(before), step, z3.Not(model.invariant(after)))


def find_run(model: Model, goal: Callable[[State], Condition]) -> Run | None:
    """Return a shortest run that reaches the goal, if there is one of up to MAX_STEPS."""
    solver, state = z3.Solver(), unknown_state(0)
    solver.add(model.initial(state))
    first = state
    path: list[tuple[Transition, State]] = []
    for label in range(1, MAX_STEPS + 1):
        before, state = state, unknown_state(label)
        transition = _transition(model, before, state, label)
        solver.add(transition.formula)
        path.append((transition, state))
        if _is_possible(solver, goal(state)):
            return _read_run(solver.model(), first, path)
    return None


def _transition(model: Model, before: State, after: State, label: int) -> Transition:
    steps = list(model.steps(model.advance(before, after.now), z3.Real(f"stamp @{label}")))
    choice = z3.Int(f"choice @{label}")
    facts = [after.now >= before.now, choice >= 0, choice < len(steps)]
    for index, step in enumerate(steps):
        effects = [unknown == value for unknown, value in zip(values(after), values(step.after), strict=True)]
        facts.append(z3.Implies(choice == index, z3.And(step.allowed, *effects)))
    return Transition(z3.And(facts), choice, [step.name for step in steps])


def _is_possible(solver: z3.Solver, *facts: Condition) -> bool:
    """Tell whether any values of the unknowns satisfy the facts, and those that the solver has."""
    answer = solver.check(*facts)
    if answer == z3.unknown:
        raise RuntimeError(f"z3 has no answer: {solver.reason_unknown()}")
    return bool(answer == z3.sat)


def _read_run(solution: z3.ModelRef, first: State, path: list[tuple[Transition, State]]) -> Run:
    def seconds(value: Number) -> float:
        return float(solution.eval(value, model_completion=True).as_fraction())

    def moment(step: str, state: State) -> Moment:
        return Moment(step, seconds(state.now), [seconds(node.reading) for node in state.nodes])

    moments = [moment("0 proposes E", first)]
    moments += [moment(step.names[solution[step.choice].as_long()], state) for step, state in path]
    _, last = path[-1]
    return Run(moments, seconds(last.lease_began_at))
