"""The link to the previous address of a host that DNS no longer knows (client-rules.md §4.2)."""

from __future__ import annotations

from typing import Protocol

from ._inputs import SECOND, check_address
from ._link import Link
from ._state import Call, Kind

_POLL = SECOND // 10  # between checks whether a ticket still needs the link


def is_of_ticket(call: Call) -> bool:
    """Tell whether the call renews, keeps or releases a ticket."""
    return call.kind is Kind.EXTEND or (call.kind is Kind.RELEASE and call.ends > 0)


class FallbackOwner(Protocol):
    """What the fallback needs of the core."""

    def holds(self, now: int) -> bool: ...
    def dial(self, address: str, now: int, aside: bool) -> Link: ...
    def leave_if_idle(self, link: Link, now: int) -> None: ...
    def watch(self, time: int) -> None: ...


class Fallback:
    """Another server may have that address, so the link takes only the calls of tickets, and teaches the route nothing.

    Meanwhile the core keeps trying to open an ordinary link.
    """

    def __init__(self, core: FallbackOwner) -> None:
        self._core = core
        self.link: Link | None = None  # it takes calls, or is being connected for them

    def maybe_open(self, address: str, now: int, follows: bool = True) -> None:
        if self.link is not None or not self._core.holds(now):
            return
        try:
            check_address(address)
        except ValueError:
            return
        link = self._core.dial(address, now, aside=True)
        link.is_fallback, link.follows = True, follows
        self.link = link

    def advance(self, queue: dict[Call, None], replaced: bool, now: int) -> None:
        """Send the calls that it may take. It is not needed beside an ordinary link, or after the last ticket."""
        link = self.link
        if link is None or not link.open:
            return
        if replaced or not self._core.holds(now):
            self.retire(now)
            return
        # The link itself answers the question for MAX_HOLD, which precedes a keep.
        calls = [call for call in queue if is_of_ticket(call) or (call.kind is Kind.MAX_HOLD and link.has_extensions)]
        if calls and link.ready(calls, now):
            link.send(calls, now)
            for call in calls:
                queue.pop(call, None)
        self._core.watch(now + _POLL)

    def retire(self, now: int) -> None:
        link, self.link = self.link, None
        if link is not None:
            self._core.leave_if_idle(link, now)

    def replace(self, link: Link, leader: str, unexecuted: bool, now: int) -> None:
        """The link has ended, or named a leader. If no other follows at once, the next failed look-up opens one."""
        self.retire(now)
        if leader and (link.follows or link.proven):
            self.maybe_open(leader, now, follows=False)
        elif link.proven and not unexecuted:
            self.maybe_open(link.address, now)
