"""The part of the core that extends leases, releases them later, and reports their loss (client-rules.md §5)."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

from ._errors import NoExtensionsError, NotHeldError, RefusedError
from ._holdings import Holdings
from ._inputs import MAX_LEASE, SECOND
from ._state import FREED, NEVER, RELEASE_LIMIT, STALLED, STORE_LIMIT, Call, Kind, Lease, State

_LEAD_MARGIN = SECOND // 2


class Leases(ABC):
    def __init__(self) -> None:
        self.closing = False  # nothing is acquired or renewed any more
        self.max_hold = 0  # seconds; 0: not known, or there are no extensions
        self.level = 0  # of the extensions, at the last hello
        self.holdings = Holdings()
        self._leases: set[Lease] = set()  # to be extended, or released later
        self._watched: dict[Lease, Callable[[], None]] = {}  # see on_lost
        self._held_until = 0  # no ticket outlasts it
        self.next = NEVER  # when advance is due
        self._ticked = 0  # when it last was

    @abstractmethod
    def watch(self, time: int) -> None: ...
    @abstractmethod
    def compensate(self, key: bytes, token: int, now: int) -> None: ...
    @abstractmethod
    def _submit(self, call: Call) -> None: ...

    def _extension(self, lease: Lease, seconds: int, now: int) -> Call:
        """Return a call that has the lease end so many seconds from now."""
        limit = 3 * STORE_LIMIT if seconds > MAX_LEASE or self.level == 2 else RELEASE_LIMIT
        call = Call(Kind.EXTEND, lease.token, lease.key, min(lease.ends, now + limit))
        call.seconds, call.holders, call.name, call.began = seconds, lease.holders, lease.name, now
        call.needs_extensions |= lease.holders > 1
        return call

    def keep_extending(self, lease: Lease, max_hold: int) -> None:
        """Extend the lease whenever a third of it has passed, for as long as MAX_HOLD allows."""
        lease.max_hold, lease.limit = max_hold, lease.granted + max_hold * SECOND
        lease.due = lease.ends - lease.seconds * SECOND * 2 // 3
        self._look_after(lease)

    def lengthen(self, lease: Lease, seconds: int, now: int) -> Call | None:
        """Renew a short first lease at once, and from now on, by so many seconds (§8.5)."""
        lease.seconds = seconds
        return self._lease_due(lease, now) if self.extends(lease) else None

    def extends(self, lease: Lease) -> bool:
        return lease in self._leases

    def end_early(self, lease: Lease) -> None:
        """Let a leader stop before another one can begin."""
        lease.margin = min(lease.seconds * SECOND // 10, _LEAD_MARGIN)
        lease.ends -= lease.margin

    def release_later(self, lease: Lease, when: int) -> None:
        later = Lease(lease.key, lease.token, lease.seconds, lease.granted)  # an old extension does not change it
        later.due, later.releases = when, True
        self._look_after(later)

    def _look_after(self, lease: Lease) -> None:
        if self.closing:
            return
        self._leases.add(lease)
        self.watch(lease.due)

    def stop_renewing(self, lease: Lease) -> None:
        self._leases.discard(lease)

    def forget(self, lease: Lease) -> None:
        """The lease is released, or ends as it stands."""
        self.stop_renewing(lease)
        self._watched.pop(lease, None)
        self.holdings.discard(lease)

    def on_lost(self, lease: Lease, report: Callable[[], None]) -> None:
        """Have a function called if the lease or the client ends before the lease is forgotten. It must not block."""
        self._watched[lease] = report
        self.watch(lease.ends)

    def _note_stall(self, lease: Lease, now: int) -> None:
        """Note it if the lease has expired while advance was overdue by a tenth of the lease or more (§9.4)."""
        late = now - max(self.next, self._ticked) >= lease.seconds * SECOND // 10
        if late and now >= lease.ends and lease in self._leases and STALLED not in lease.note:
            lease.note += STALLED

    def _tick_leases(self, now: int) -> None:
        for lease in list(self._leases):
            if lease.due <= now:
                self._lease_due(lease, now)
            self.watch(lease.due)
        for lease, report in list(self._watched.items()):
            if now < lease.ends:
                self.watch(lease.ends)
            else:
                lease.ends = 0
                report()
                self._watched.pop(lease, None)

    def stop_extending(self) -> None:
        """The server has no extensions, or has lost them in a restart: the leases end as they stand (§5.3)."""
        self.max_hold = 0
        for lease in self._leases:
            lease.note = "; the server's MAX_HOLD is 0 now"
        self._leases = {lease for lease in self._leases if lease.releases}

    def _lease_due(self, lease: Lease, now: int) -> Call | None:
        if lease.releases:
            self._leases.remove(lease)
            self.compensate(lease.key, lease.token, now)
            return None
        seconds = min(lease.seconds, (lease.limit - now) // SECOND)
        if seconds < lease.seconds:
            lease.note = f"; the server's MAX_HOLD ends every lock after {lease.max_hold} s"
        if now >= lease.ends or now + seconds * SECOND <= lease.ends:  # too late, or nothing is left of MAX_HOLD
            self._leases.remove(lease)
            return None
        lease.due = NEVER  # until this one is answered
        call = lease.renewal = self._extension(lease, seconds, now)
        call.extends, call.limit = lease, lease.limit
        self._submit(call)
        return call

    def _extended(self, call: Call, lease: Lease) -> None:
        if lease.ends == 0 or lease.state not in (State.HELD, State.KEEPING):  # a late answer revives nothing
            self._leases.discard(lease)
        elif call.error is None:
            if call.seconds == lease.seconds:
                lease.note = ""
            lease.ends = call.since + call.seconds * SECOND - lease.margin
            self._held_until = max(self._held_until, lease.ends)
            lease.due = call.since + lease.seconds * SECOND // 3
        elif isinstance(call.error, NotHeldError):
            lease.ends, lease.note = 0, FREED
            self._leases.discard(lease)
            self.watch(0)
        elif isinstance(call.error, (NoExtensionsError, RefusedError)):
            lease.note = f"; {call.error}"
            self._leases.discard(lease)
        else:
            lease.note = lease.note or f"; an extension failed: {call.error}"
            lease.due = max(call.since, call.began) + SECOND
        self.watch(lease.due)
