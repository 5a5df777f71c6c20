"""Where to connect next, and when (docs/reference/client-rules.md §4)."""

from __future__ import annotations

import logging
import random

from ._errors import HandshakeError
from ._inputs import MILLISECOND, SECOND, check_address

# The pause between rounds of failed connections doubles between these two. Its upper half is random.
_MIN_BACKOFF = 25 * MILLISECOND
_MAX_BACKOFF = SECOND
# While a leader is being elected, the pause is this at most, for so many rounds.
_ELECTION_BACKOFF = 100 * MILLISECOND
_ELECTION_ROUNDS = 30
# After so long without a connection being due, the pauses start anew.
_BACKOFF_RESET_AFTER = 2 * SECOND
# So many M or L in a row are followed at once. A cluster that has just elected may need two.
_IMMEDIATE_REDIRECTS = 3
# So often in a row every address must refuse this client before its calls fail.
_MISMATCH_ROUNDS = 6


class Route:
    """Chooses the address of the next connection from how the earlier ones ended."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.target = addresses[0]  # not one of addresses when an M or L has named it
        self.target_confirmed = False  # a redirect has named the target, or it has answered, since the last miss
        self.error: Exception | None = None  # why the last connection came to nothing
        self.mismatch: HandshakeError | None = None  # the last one since there was service
        self._total_mismatches = 0  # likewise
        self.failed_peers: dict[str, object] = {}  # by address: the socket address that has last come to nothing
        self._index = 0  # of the address that was tried last
        self._election_round: int | None = None  # the round in which the leader turned out to be missing
        self._behind_balancer = False  # a server has redirected to its own address, since there was service
        self._failures = self._mismatches = self._redirects = 0  # in a row

    def mark_responsive(self) -> None:
        """The target has answered a request."""
        self.error = self.mismatch = None
        self.target_confirmed = True
        self.failed_peers.pop(self.target, None)  # the other addresses of its host may be unreachable
        self._election_round, self._behind_balancer = None, False
        self._failures = self._mismatches = self._total_mismatches = self._redirects = 0

    def maybe_reset_backoff(self, idle: int) -> None:
        """The next connection has been allowed for so long, and was not needed."""
        if idle > _BACKOFF_RESET_AFTER:
            self._election_round, self._behind_balancer = None, False
            self._failures = self._redirects = 0

    def handle_failure(self, error: Exception, peer: object, no_leader: bool = False) -> None:
        """A connection came to nothing: the next address is tried."""
        self._failures += 1
        self.target_confirmed = False
        if peer:
            self.failed_peers[self.target] = peer
        if self._election_round is None and (self._redirects or no_leader):
            self._election_round = self._round()
        self._mismatches = self._mismatches + 1 if isinstance(error, HandshakeError) else 0
        self.error = error
        if isinstance(error, HandshakeError):
            self.mismatch = error
            self._total_mismatches += 1
            if (
                self._mismatches < self._total_mismatches == _MISMATCH_ROUNDS
            ):  # no call fails early, so nobody would know
                logging.getLogger("ticketing").warning("%s; still trying the other addresses", error)
        self._index = (self._index + 1) % len(self.addresses)
        self.target = self.addresses[self._index]

    def redirect(self, address: str) -> bool:
        """Follow an M or L. Return False if it leads nowhere."""
        try:
            check_address(address)
        except ValueError:
            return False
        if address == self.target:
            return False
        self._redirects += 1
        self.target_confirmed = True
        if address in self.addresses:
            self._index = self.addresses.index(address)
        self.target = address
        return True

    def handle_balancer(self) -> None:
        """A server has redirected to its own address: a load balancer is up, and may reach the leader next time."""
        self.failed_peers.pop(self.target, None)  # as in proved
        if not self._behind_balancer:
            self._election_round, self._behind_balancer = self._round(), True

    def all_refused(self) -> bool:
        """Tell whether every server refuses this client, which only other settings change."""
        return self._mismatches >= _MISMATCH_ROUNDS * len(self.addresses)

    def backoff(self) -> int:
        """Return how long to wait before the next connection."""
        n = self._round()
        if n == 0:
            return 0
        backoff = min(_MAX_BACKOFF, _MIN_BACKOFF << min(n - 1, 6))
        if self._election_round is not None and n < self._election_round + _ELECTION_ROUNDS:
            backoff = min(backoff, _ELECTION_BACKOFF)
        return backoff // 2 + random.randrange(backoff // 2)

    def _round(self) -> int:
        """Count the rounds without service. In the first one, each address is tried at once."""
        return self._failures // len(self.addresses) + max(0, self._redirects - _IMMEDIATE_REDIRECTS)
