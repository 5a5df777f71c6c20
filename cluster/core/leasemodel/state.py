"""The state of the lease clock's model. docs/internals/lease-model.md says what the model shows.

The model follows one log entry, E, which records a grant or an extension. Node 0 proposes it at real time 0, and E's
reading of the lease clock is called 0 too. Times are real numbers, in seconds. The lease's length cancels out.

A value here is no number, but a formula over unknowns, for which the solver z3 later seeks values. So Python's `and`,
`or`, `not` and `if` do not apply to them; z3's And, Or, Not and If do. Arithmetic and comparisons read as usual.
"""

from __future__ import annotations

from dataclasses import dataclass, fields, replace

import z3

type Condition = z3.BoolRef | bool
type Number = z3.ArithRef | int

# The roles. A deposed leader keeps time as an elected one does, so ELECTED stands for both.
FOLLOWER, ELECTED, LEADING = range(3)

NODES = range(3)
PROPOSER = 0


@dataclass(frozen=True)
class Node:
    role: Number
    reading: Number  # its lease clock
    log_clock: Number  # the highest reading in the entries that it has applied
    paused_until: Number  # the real time at which its margin ends
    has_applied: Condition  # it has applied E


@dataclass(frozen=True)
class State:
    now: Number  # real time
    nodes: tuple[Node, ...]

    newest_leader: Number  # the winner of the last election
    last_heard_at: Number  # when that leader was elected, or last proposed an entry
    highest_stamp: Number  # the highest reading in E or a later entry
    proposer_serves: Condition  # node 0 has served without a break since it proposed E

    # Each instant has a meaning only once its condition holds.
    committed: Condition  # a quorum has E
    committed_at: Number
    confirmed: Condition  # node 0 has let its server send the reply
    confirmed_at: Number
    replaced: Condition  # there has been an election since E was proposed
    replaced_at: Number
    inherited: Condition  # a leader has loaded the lease from the log
    lease_began_at: Number  # the earliest deadline that any such leader has set, minus the lease's length

    def with_node(self, i: int, node: Node) -> State:
        return replace(self, nodes=(*self.nodes[:i], node, *self.nodes[i + 1 :]))


def unknown_state(label: int) -> State:
    """Return a state in which every value is an unknown of its own."""
    nodes = tuple(
        Node(
            role=z3.Int(f"role {i} @{label}"),
            reading=z3.Real(f"reading {i} @{label}"),
            log_clock=z3.Real(f"log_clock {i} @{label}"),
            paused_until=z3.Real(f"paused_until {i} @{label}"),
            has_applied=z3.Bool(f"has_applied {i} @{label}"),
        )
        for i in NODES
    )
    return State(
        now=z3.Real(f"now @{label}"),
        nodes=nodes,
        newest_leader=z3.Int(f"newest_leader @{label}"),
        last_heard_at=z3.Real(f"last_heard_at @{label}"),
        highest_stamp=z3.Real(f"highest_stamp @{label}"),
        proposer_serves=z3.Bool(f"proposer_serves @{label}"),
        committed=z3.Bool(f"committed @{label}"),
        committed_at=z3.Real(f"committed_at @{label}"),
        confirmed=z3.Bool(f"confirmed @{label}"),
        confirmed_at=z3.Real(f"confirmed_at @{label}"),
        replaced=z3.Bool(f"replaced @{label}"),
        replaced_at=z3.Real(f"replaced_at @{label}"),
        inherited=z3.Bool(f"inherited @{label}"),
        lease_began_at=z3.Real(f"lease_began_at @{label}"),
    )


def values(s: State) -> list[Condition | Number]:
    """Return all values of a state, in a fixed order."""
    shared = [getattr(s, field.name) for field in fields(State) if field.name != "nodes"]
    return shared + [getattr(node, field.name) for node in s.nodes for field in fields(Node)]


def larger(a: Number, b: Number) -> Number:
    return z3.If(a > b, a, b)


def smaller(a: Number, b: Number) -> Number:
    return z3.If(a < b, a, b)
