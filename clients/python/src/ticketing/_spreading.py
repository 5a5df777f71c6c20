"""The parts of a worker of `spread` that the asyncio and threaded clients share. _balancer.py has its policy."""

import contextlib
from abc import abstractmethod
from collections.abc import Callable, Iterable

from ._balancer import Balancer
from ._base_runner import BaseRunner
from ._campaigner import Campaigner
from ._candidacy import BaseCandidate, check_interval
from ._clock import clock
from ._deal import Group
from ._inputs import SECOND, Duration
from ._log import guarded_logging, log
from ._terms import lead_terms
from ._ticket import BaseTicket
from ._work import check_takes_ticket

POLL_INTERVAL = 1  # seconds
_FAULT_LOG_INTERVAL = 60 * SECOND


class BaseSpread[C: BaseCandidate](Campaigner):
    """Validates a worker's arguments, and owns its candidates."""

    def __init__(
        self,
        runner: BaseRunner,
        keys: Iterable[str],
        work: Callable[..., object],
        interval: Duration,
        lease: Duration,
        name: str | None,
    ) -> None:
        self._group = group = Group(keys)
        self._lease, self._name = lead_terms(lease, name, None).lease, name
        self._interval = check_interval(interval)
        check_takes_ticket(work)
        super().__init__(runner, group.key)
        self._balancer = Balancer(group, self, self._lease * SECOND, clock)
        self._running: set[C] = set()  # also stopped ones that have yet to end; other threads read a copy
        self._quiet_until = 0

    @property
    def leading(self) -> list[str]:
        """The sorted keys that this worker certainly holds now; none once it was stopped. It reads the clock."""
        return [] if self._stop_requested else self._balancer.leading

    @abstractmethod
    def _new_leader(self, key: str) -> C:
        """Start a candidate that calls the program's work."""

    @abstractmethod
    def _new_holder(self, key: str, slots: int | None) -> C:
        """Start a candidate for one of the group's own keys."""

    def _lead_key(self, key: str) -> C | None:
        return self._try_start(lambda: self._new_leader(key))

    def _hold_key(self, key: str, slots: int | None) -> C | None:
        return self._try_start(lambda: self._new_holder(key, slots))

    def _try_start(self, start: Callable[[], C]) -> C | None:
        if self._stopped:
            return None
        try:
            candidate = start()
        except RuntimeError as error:  # no thread can start
            self._handle_poll_error(error)
            return None
        self._running.add(candidate)
        if self._stopped:  # stop may have missed this candidate
            candidate.stop()
        return candidate

    def _forget_ended(self) -> None:
        self._running = {candidate for candidate in self._running if not candidate._has_ended}

    def _watch_step(self, ticket: BaseTicket) -> contextlib.AbstractContextManager[None]:
        return self._balancer.failures.step(ticket.key, lambda: ticket._resigned or ticket._lost)

    def _handle_poll_error(self, error: Exception) -> None:
        """Log an error, as for lack of threads or memory, once a minute at most."""
        with contextlib.suppress(Exception):  # no memory or stack is left
            if clock() >= self._quiet_until and not self._stopped:
                self._quiet_until = clock() + _FAULT_LOG_INTERVAL
                with guarded_logging:
                    log.error("the worker of %r cannot campaign for its keys, and tries again: %r", self._key, error)

    def _resign(self) -> None:
        for candidate in self._running.copy():
            candidate.stop()
