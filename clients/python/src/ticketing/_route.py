"""Where to connect next, and when (docs/reference/client-rules.md §4)."""

from __future__ import annotations

import logging
import random

from ._errors import HandshakeError
from ._inputs import MILLISECOND, SECOND, check_address

# The pause between rounds of failed connections doubles between these two. Its upper half is random.
_PAUSE_MIN = 25 * MILLISECOND
_PAUSE_MAX = SECOND
# While a leader is being elected, the pause is this at most, for so many rounds.
_PAUSE_ELECTION = 100 * MILLISECOND
_ELECTION_ROUNDS = 30
# After so long without a connection being due, the pauses start anew.
_PAUSE_MEMORY = 2 * SECOND
# So many M or L in a row are followed at once. A cluster that has just elected may need two.
_FREE_STEERS = 3
# So often in a row every address must refuse this client before its calls fail.
_REFUSAL_ROUNDS = 6


class Route:
    """Chooses the address of the next connection from how the earlier ones ended."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.target = addresses[0]  # not one of addresses when an M or L has named it
        self.vouched = False  # a redirect has named the target, or it has answered, since the last miss
        self.error: Exception | None = None  # why the last connection came to nothing
        self.refusal: HandshakeError | None = None  # the last one since there was service
        self._all_refusals = 0  # likewise
        self.failed_peers: dict[str, object] = {}  # by address: the socket address that has last come to nothing
        self._place = 0  # of the address that was tried last
        self._election: int | None = None  # the round in which the leader turned out to be missing
        self._balanced = False  # a server has redirected to its own address, since there was service
        self._misses = self._refusals = self._steers = 0  # in a row

    def proved(self) -> None:
        """The target has answered a request."""
        self.error = self.refusal = None
        self.vouched = True
        self.failed_peers.pop(self.target, None)  # the other addresses of its host may be unreachable
        self._election, self._balanced = None, False
        self._misses = self._refusals = self._all_refusals = self._steers = 0

    def rested(self, idle: int) -> None:
        """The next connection has been allowed for so long, and was not needed."""
        if idle > _PAUSE_MEMORY:
            self._election, self._balanced = None, False
            self._misses = self._steers = 0

    def missed(self, error: Exception, peer: object, no_leader: bool = False) -> None:
        """A connection came to nothing: the next address is tried."""
        self._misses += 1
        self.vouched = False
        if peer:
            self.failed_peers[self.target] = peer
        if self._election is None and (self._steers or no_leader):
            self._election = self._round()
        self._refusals = self._refusals + 1 if isinstance(error, HandshakeError) else 0
        self.error = error
        if isinstance(error, HandshakeError):
            self.refusal = error
            self._all_refusals += 1
            if self._refusals < self._all_refusals == _REFUSAL_ROUNDS:  # no call fails early, so nobody would know
                logging.getLogger("ticketing").warning("%s; still trying the other addresses", error)
        self._place = (self._place + 1) % len(self.addresses)
        self.target = self.addresses[self._place]

    def steer(self, address: str) -> bool:
        """Follow an M or L. Return False if it leads nowhere."""
        try:
            check_address(address)
        except ValueError:
            return False
        if address == self.target:
            return False
        self._steers += 1
        self.vouched = True
        if address in self.addresses:
            self._place = self.addresses.index(address)
        self.target = address
        return True

    def handle_balancer(self) -> None:
        """A server has redirected to its own address: a load balancer is up, and may reach the leader next time."""
        self.failed_peers.pop(self.target, None)  # as in proved
        if not self._balanced:
            self._election, self._balanced = self._round(), True

    def refused(self) -> bool:
        """Tell whether every server refuses this client, which only other settings change."""
        return self._refusals >= _REFUSAL_ROUNDS * len(self.addresses)

    def pause(self) -> int:
        """Return how long to wait before the next connection."""
        n = self._round()
        if n == 0:
            return 0
        pause = min(_PAUSE_MAX, _PAUSE_MIN << min(n - 1, 6))
        if self._election is not None and n < self._election + _ELECTION_ROUNDS:
            pause = min(pause, _PAUSE_ELECTION)
        return pause // 2 + random.randrange(pause // 2)

    def _round(self) -> int:
        """Count the rounds without service. In the first one, each address is tried at once."""
        return self._misses // len(self.addresses) + max(0, self._steers - _FREE_STEERS)
