"""The lease clock of cluster/core, as steps that nodes may take in any order and at any time.

Read state.py first. Each step names the Go function that it stands for; leasemodel_test.go checks that these exist.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum

from z3 import And, If, Implies, Not, Or, Q

from state import ELECTED, FOLLOWER, LEADING, NODES, PROPOSER, Condition, Number, State, larger, smaller

# leasemodel_test.go compares these with the Go constants. Q(a, b) is the exact fraction a / b.
# What an expiry includes for the commit:
AGREE_WITHIN = Q(500, 1000)
# For how long a quorum's answer shows that no other node has been elected:
LEADERSHIP_VALID_FOR = Q(450, 1000)
# The margin: for how long a node pauses its clock after it has won an election without the election timeout:
EARLY_MARGIN = Q(500, 1000)


class Rule(Enum):
    """A rule of the code that the model can do without, to show what it is needed for."""

    SETBACK = "applying an entry sets the clock, also backwards"
    INSTALL = "installing a snapshot does so too"
    STAMP = "a node that is only elected stamps the log's clock"
    MAX = "the log's clock never falls"
    AGREE = "the expiry includes AgreeWithin"
    PAUSE = "the leader's clock pauses during a slow commit"
    LIMIT = "it stays paused until the confirmation"
    SLOW = "a slow commit needs a proof of leadership"
    MARGIN = "an early winner pauses its clock for the margin"
    HIDE = "during the margin, it tells no commit and sends no snapshot"
    TRANSFER = "during the margin, it does not transfer leadership"
    RESTART = "a restarted node keeps the margin"


class Origin(Enum):
    """The instant from which a holder counts its lease. Only the first two are promised."""

    REQUEST = "request"  # before its request or probe was sent: at worst, time 0
    COMMIT = "commit"  # when a quorum had E
    PROMPT_REPLY = "prompt reply"  # when node 0 confirmed E, if that needed no proof of leadership
    REPLY = "reply"  # when node 0 confirmed E, in any case

    @property
    def is_promised(self) -> bool:
        return self in (Origin.REQUEST, Origin.COMMIT)


@dataclass(frozen=True)
class Step:
    name: str
    allowed: Condition
    after: State


@dataclass(frozen=True)
class Model:
    origin: Origin
    rules: frozenset[Rule]  # those in force

    # What is claimed

    def ends_early(self, s: State, by: int = 0) -> Condition:
        """A later leader ends the lease more than `by` seconds before its holder expects that."""
        if self.origin is Origin.REQUEST:
            return And(s.inherited, s.lease_began_at + by < 0)
        if self.origin is Origin.COMMIT:
            return And(s.inherited, s.committed, s.lease_began_at + by < s.committed_at)
        return And(s.inherited, s.confirmed, s.lease_began_at + by < s.confirmed_at)

    def invariant(self, s: State) -> Condition:
        """No clock that has seen E has gained more on E's reading than the real time since the origin.

        Counted from the commit, it may have gained AGREE_WITHIN more, which the expiry includes.
        """
        bound = s.now
        if self.origin is Origin.COMMIT:
            bound = AGREE_WITHIN + If(s.committed, s.now - s.committed_at, 0)
        facts = [
            Not(self.ends_early(s)),
            s.highest_stamp <= bound,
            s.now >= 0,
            Implies(s.committed, s.committed_at <= s.now),
            Implies(Or(s.inherited, s.confirmed), s.committed),
            Implies(s.proposer_serves, s.nodes[PROPOSER].role == LEADING),
        ]
        for i, node in enumerate(s.nodes):
            has_seen = Or(node.has_applied, And(i == PROPOSER, s.proposer_serves))
            facts += [
                Implies(has_seen, node.reading <= bound),
                node.log_clock <= bound,
                Implies(node.role == LEADING, has_seen),
                Implies(node.has_applied, s.committed),
            ]
        return And(facts)

    # The beginning, and what can follow

    def initial(self, s: State) -> Condition:
        """Node 0 has just proposed E. A follower's clock can show anything, because an idle cluster sets none back."""
        facts = [
            s.now == 0,
            s.newest_leader == PROPOSER,
            s.last_heard_at == 0,
            s.highest_stamp == 0,
            s.proposer_serves,
            s.nodes[PROPOSER].reading <= 0,
            Not(Or(s.committed, s.confirmed, s.replaced, s.inherited)),
        ]
        for i, node in enumerate(s.nodes):
            facts += [
                node.role == (LEADING if i == PROPOSER else FOLLOWER),
                node.paused_until <= EARLY_MARGIN,
                Not(node.has_applied),
            ]
            if Rule.MAX in self.rules:  # cluster/state/apply.go:Apply
                facts.append(node.log_clock <= 0)
        return And(facts)

    def advance(self, s: State, now: Number) -> State:
        """Real time passes before each step (cluster/core/clock.go:advance).

        Until node 0 has confirmed E, its clock stops at AGREE_WITHIN. The rule PAUSE does that until the node has
        applied E, and LIMIT afterwards.
        """
        nodes = tuple(
            replace(node, reading=node.reading + larger(0, now - larger(s.now, node.paused_until))) for node in s.nodes
        )
        proposer = nodes[PROPOSER]
        has_rule = If(proposer.has_applied, Rule.LIMIT in self.rules, Rule.PAUSE in self.rules)
        pauses = And(s.proposer_serves, Not(s.confirmed), has_rule)
        reading = If(pauses, smaller(proposer.reading, AGREE_WITHIN), proposer.reading)
        return replace(s, now=now, nodes=nodes).with_node(PROPOSER, replace(proposer, reading=reading))

    def steps(self, s: State, stamp: Number) -> Iterator[Step]:
        """Yield all steps. `stamp` is an unknown: the log's clock at the entry or snapshot that a step reads."""
        yield self.commit(s)
        yield self.confirm_promptly(s)
        yield self.await_proof(s)
        if self.origin is not Origin.PROMPT_REPLY:
            yield self.confirm_after_proof(s)
        for i in NODES:
            yield self.propose(s, i)
            yield self.apply_as_leader(s, i, stamp)
            yield self.apply(s, i, stamp)
            yield self.install_snapshot(s, i, stamp)
            yield self.restart(s, i)
            yield self.restart_without_entry(s, i, stamp)
            yield self.step_down(s, i)
            yield self.depose(s, i)
            yield self.win_after_timeout(s, i)
            yield self.win_early(s, i)
            yield self.win_by_transfer(s, i)
            yield self.serve(s, i)

    # The way of E on node 0

    def commit(self, s: State) -> Step:
        return Step("a quorum has E", Not(s.committed), replace(s, committed=True, committed_at=s.now))

    def await_proof(self, s: State) -> Step:
        """cluster/core/apply.go:ownEntryApplied, if the leadership needs a proof."""
        node = s.nodes[PROPOSER]
        after = s.with_node(PROPOSER, replace(node, has_applied=True, log_clock=0))
        return Step("0 applies E, and awaits a proof", And(_may_confirm(s), Not(node.has_applied)), after)

    def confirm_promptly(self, s: State) -> Step:
        """cluster/core/apply.go:ownEntryApplied, and then cluster/core/apply.go:confirm."""
        applying = self.await_proof(s)
        is_prompt = s.now <= LEADERSHIP_VALID_FOR + AGREE_WITHIN if Rule.SLOW in self.rules else True
        after = replace(applying.after, confirmed=True, confirmed_at=s.now)
        return Step("0 applies and confirms E", And(applying.allowed, is_prompt), after)

    def confirm_after_proof(self, s: State) -> Step:
        """cluster/core/proof.go:handleReadState.

        A proof is a quorum's answer. The last one can be given just before the next election, and counts for
        LEADERSHIP_VALID_FOR.
        """
        has_proof = Or(Not(s.replaced), s.now <= s.replaced_at + LEADERSHIP_VALID_FOR)
        allowed = And(_may_confirm(s), s.nodes[PROPOSER].has_applied, has_proof)
        return Step("0 has its proof, and confirms E", allowed, replace(s, confirmed=True, confirmed_at=s.now))

    # The log

    def propose(self, s: State, i: int) -> Step:
        """cluster/core/clock.go:stamp."""
        node = s.nodes[i]
        written = If(node.role == LEADING, node.reading, node.log_clock) if Rule.STAMP in self.rules else node.reading
        after = replace(s, highest_stamp=larger(s.highest_stamp, written), last_heard_at=s.now)
        return Step(f"{i} proposes", And(node.role != FOLLOWER, self._usually(s.newest_leader == i)), after)

    def apply_as_leader(self, s: State, i: int, stamp: Number) -> Step:
        """cluster/core/apply.go:apply leaves a serving leader's clock alone.

        Such a node never applies a successor's entries; cluster/core/pass.go:Ready says why.
        """
        node = s.nodes[i]
        allowed = And(_is_in_log(s, stamp), node.role == LEADING, node.has_applied, self._usually(s.newest_leader == i))
        return Step(f"{i} applies its own entry", allowed, s.with_node(i, replace(node, log_clock=stamp)))

    def apply(self, s: State, i: int, stamp: Number) -> Step:
        """cluster/core/apply.go:apply and cluster/core/apply.go:applyConf, for E or a later entry."""
        node = s.nodes[i]
        commits_itself = And(s.newest_leader == i, node.role == ELECTED)
        allowed = And(_is_in_log(s, stamp), node.role != LEADING, Or(commits_itself, self._is_told(s, i, stamp)))
        reading = stamp if Rule.SETBACK in self.rules else larger(node.reading, stamp)
        after = s.with_node(i, replace(node, has_applied=True, log_clock=stamp, reading=reading))
        return Step(f"{i} applies an entry", allowed, after)

    def install_snapshot(self, s: State, i: int, stamp: Number) -> Step:
        """cluster/core/pass.go:install, for a snapshot that includes E."""
        after = self.step_down(s, i).after
        node = after.nodes[i]
        reading = stamp if Rule.INSTALL in self.rules else node.reading
        after = after.with_node(i, replace(node, has_applied=True, log_clock=stamp, reading=reading))
        return Step(f"{i} installs a snapshot", And(_is_in_log(s, stamp), self._is_told(s, i, stamp)), after)

    def _is_told(self, s: State, i: int, stamp: Number) -> Condition:
        """Another node can tell node i that the entry is committed (cluster/core/early.go:enforceMargin)."""
        others = (node for j, node in enumerate(s.nodes) if j != i)
        tells = [And(n.has_applied, stamp <= n.log_clock, self._may(Rule.HIDE, s, n.paused_until)) for n in others]
        return self._usually(Or(tells))

    def _usually(self, condition: Condition) -> Condition:
        """A condition of orderly runs, which the margins rely on. The promises are proved without it.

        So the proof also covers a message that arrives very late, a replaced leader that goes on, and a replayed log.
        """
        return True if self.origin.is_promised else condition

    def _may(self, rule: Rule, s: State, paused_until: Number) -> Condition:
        """The rule does not hold a node back, because its margin is over."""
        return s.now >= paused_until if rule in self.rules else True

    # Crashes

    def restart(self, s: State, i: int) -> Step:
        """cluster/core/core.go:New."""
        after = self.step_down(s, i).after
        node = after.nodes[i]
        paused_until = s.now + EARLY_MARGIN if Rule.RESTART in self.rules else s.now
        after = after.with_node(i, replace(node, reading=node.log_clock, paused_until=paused_until))
        return Step(f"{i} restarts", True, after)

    def restart_without_entry(self, s: State, i: int, stamp: Number) -> Step:
        """The node has not replayed E yet, or has lost it: even a leader can commit ahead of its own disk."""
        after = self.restart(s, i).after
        after = after.with_node(i, replace(after.nodes[i], has_applied=False, log_clock=stamp, reading=stamp))
        return Step(f"{i} restarts from before E", stamp <= 0, after)

    # Leadership

    def step_down(self, s: State, i: int) -> Step:
        """cluster/core/leadership.go:changeRole."""
        return Step(f"{i} steps down", True, _stop_serving(s, i, FOLLOWER))

    def depose(self, s: State, i: int) -> Step:
        """cluster/core/leadership.go:depose. Raft still has the node as its leader, so it may serve again."""
        return Step(f"{i} is deposed", s.nodes[i].role == LEADING, _stop_serving(s, i, ELECTED))

    def win_after_timeout(self, s: State, i: int) -> Step:
        has_waited = self._usually(s.now >= s.last_heard_at + LEADERSHIP_VALID_FOR)
        return Step(f"{i} wins after the timeout", And(s.nodes[i].role == FOLLOWER, has_waited), _elect(s, i))

    def win_early(self, s: State, i: int) -> Step:
        """cluster/core/early.go:beginMargin."""
        after = _elect(s, i)
        if Rule.MARGIN in self.rules:
            after = after.with_node(i, replace(after.nodes[i], paused_until=s.now + EARLY_MARGIN))
        return Step(f"{i} wins early", s.nodes[i].role == FOLLOWER, after)

    def win_by_transfer(self, s: State, i: int) -> Step:
        is_offered = Or([self._may_transfer(s, j) for j in NODES if j != i])
        return Step(f"{i} wins by a transfer", And(s.nodes[i].role == FOLLOWER, is_offered), _elect(s, i))

    def _may_transfer(self, s: State, i: int) -> Condition:
        """cluster/core/transfer.go:maybeStartTransfer."""
        node = s.nodes[i]
        leads = And(s.newest_leader == i, node.role != FOLLOWER)
        owes_reply = And(i == PROPOSER, s.proposer_serves, Not(s.confirmed))
        return And(leads, Not(owes_reply), self._may(Rule.TRANSFER, s, node.paused_until))

    def serve(self, s: State, i: int) -> Step:
        """cluster/core/leadership.go:serve. The node takes the expiry minus its clock, and counts that down.

        It counts in real time, so it adds the rest of its margin, in which the clock would not run.
        """
        node = s.nodes[i]
        expiry = AGREE_WITHIN if Rule.AGREE in self.rules else 0  # cluster/state/apply.go:leaseEnd
        clock = node.reading - larger(0, node.paused_until - s.now)  # cluster/core/clock.go:Clock
        began_at = s.now + expiry - clock  # cluster/notifier.go:inheritedState
        earliest = If(s.inherited, smaller(s.lease_began_at, began_at), began_at)
        after = replace(s, inherited=True, lease_began_at=earliest).with_node(i, replace(node, role=LEADING))
        return Step(f"{i} serves", And(node.role == ELECTED, node.has_applied), after)


def _may_confirm(s: State) -> Condition:
    return And(s.proposer_serves, s.committed, Not(s.confirmed))


def _is_in_log(s: State, stamp: Number) -> Condition:
    """The log's clock can have this reading at E or a later entry."""
    return And(s.committed, stamp >= 0, stamp <= s.highest_stamp)


def _stop_serving(s: State, i: int, role: int) -> State:
    after = s.with_node(i, replace(s.nodes[i], role=role))
    return replace(after, proposer_serves=False) if i == PROPOSER else after


def _elect(s: State, i: int) -> State:
    """Node i wins an election. The old leader does not know yet, and keeps its role."""
    replaced_at = If(s.replaced, s.replaced_at, s.now)
    after = replace(s, newest_leader=i, last_heard_at=s.now, replaced=True, replaced_at=replaced_at)
    return after.with_node(i, replace(s.nodes[i], role=ELECTED))
