"""Warns when lead reaches no server. It never fails for that, and would look like a standby (client-rules.md §6.3)."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator

from ._inputs import SECOND

_WARN_AFTER = 5 * SECOND  # from the first failed connection; a failover is over by then


class Outage:
    """The time during which no server answers a hello."""

    def __init__(self) -> None:
        self._candidacies: list[str] = []  # the keys of the calls of lead that run
        self._started_at: int | None = None  # when the first connection failed
        self._warned = False

    @contextlib.contextmanager
    def candidacy(self, key: str) -> Iterator[None]:
        """Have outages reported while the block runs. Any thread may call it."""
        self._candidacies.append(key)
        try:
            yield
        finally:
            self._candidacies.remove(key)

    def handle_failure(self, reason: Exception | None, now: int) -> None:
        """A connection has ended before its hello was answered."""
        keys = self._candidacies.copy()
        if not keys:
            self.end()
        elif self._started_at is None:
            self._started_at = now
        elif now - self._started_at >= _WARN_AFTER and not self._warned:
            self._warned = True
            logging.getLogger("ticketing").warning(
                "lead of %r reaches no server, and keeps trying: %s", keys[0], reason
            )

    def end(self) -> None:
        self._started_at, self._warned = None, False
