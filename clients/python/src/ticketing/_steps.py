"""Acquires of one key, of one of several, and of all of several: what asyncio and threads share.

Each function is a generator. It yields a call, and goes on when that call is settled. When its caller leaves, it is
closed, and gives back what it has.
"""

from __future__ import annotations

import random
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import TypeVar

from ._clock import clock
from ._core import Core
from ._errors import IndeterminateError, NotGrantedError, PausedError
from ._inputs import MAX_WAIT, SECOND
from ._state import IMMEDIATE_LIMIT, Call, Lease

_Result = TypeVar("_Result")
Steps = Generator[Call, None, _Result]


@dataclass(frozen=True)
class Terms:
    """The checked arguments of an acquire."""

    budget: int  # nanoseconds
    wait: int  # whole seconds, as is the lease
    lease: int
    extend: bool = False
    keep: float = 0  # seconds
    slots: int = 0  # 0: the key itself
    leads: bool = False
    holders: int = 1

    def deadline(self, now: int) -> int:
        """Return when a call that begins now ends. It is one for all that the call does (§2.1)."""
        return now + (self.wait * SECOND or IMMEDIATE_LIMIT)


def acquire(core: Core, keys: Sequence[bytes], terms: Terms, deadline: int, max_hold: int) -> Steps[list[Lease]]:
    """Acquire all of these keys or none. One deadline and one budget are for all of them together (§6)."""
    leases: list[Lease] = []
    try:
        for key in keys:
            one = _one_of(core, key, terms, deadline) if terms.slots else _one(core, key, terms, terms.wait, deadline)
            lease = yield from one
            leases.append(lease)
            if terms.leads:
                core.end_early(lease)
            if terms.extend and max_hold:  # also while the other keys are waited for
                core.keep_extending(lease, max_hold)
        if len(leases) > 1 or terms.slots:
            for lease in leases:
                core.check_budget(lease, terms.budget, clock())
    except BaseException:
        for lease in reversed(leases):
            core.give_back(lease, clock())
        raise
    return leases


def _one(core: Core, key: bytes, terms: Terms, wait: int, deadline: int) -> Steps[Lease]:
    call = core.acquire(key, wait == 0, terms.lease, deadline, terms.holders, terms.wait > MAX_WAIT)
    try:
        yield call
    except BaseException:
        core.leave(call, clock())
        raise
    return core.collect(call, terms.budget, clock())


def _one_of(core: Core, key: bytes, terms: Terms, deadline: int) -> Steps[Lease]:
    """Acquire one of the keys key/1, key/2 and so on: the first that is free, or else the first that becomes free."""
    keys = [b"%s/%d" % (key, i + 1) for i in range(terms.slots)]
    first = random.randrange(terms.slots)
    for one in keys[first:] + keys[:first]:
        try:
            return (yield from _one(core, one, terms, 0, deadline))
        except (NotGrantedError, PausedError):
            if terms.wait == 0 and one == keys[first - 1]:
                raise
    calls = [core.acquire(one, False, terms.lease, deadline, terms.holders, terms.wait > MAX_WAIT) for one in keys]
    granted: Call | None = None
    try:
        yield core.first_of(calls)
        granted = next((call for call in calls if call.settled and call.error is None), None)
    finally:
        for call in calls:
            if call is not granted:
                core.leave(call, clock())
    failed = next((call for call in calls if isinstance(call.error, IndeterminateError)), calls[0])
    lease = core.collect(granted or failed, terms.budget, clock())
    try:
        # The work may block the event loop. Then nothing would release the other slots.
        yield core.withdrawn(calls, clock() + min(SECOND, terms.lease * SECOND // 10))
    except BaseException:
        core.give_back(lease, clock())
        raise
    return lease
