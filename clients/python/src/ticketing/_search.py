"""Which servers to ask for a lost leader's successor, and for how long (docs/reference/client-rules.md §2.13).

All clients of a lost leader search at once, and each question costs a node a TLS handshake. A client cannot tell a node
that is busy with those from a frozen one. If it hangs up on a busy node, it adds to the load; if it waits for a frozen
one, it loses time. So it leaves the slow link open as a *scout*, and asks one more address.

A scout sends only the first hello, which takes over no channel. The scout that finds the leader becomes the link that
takes calls, and only then sends the second hello.
"""

from __future__ import annotations

import itertools

from ._inputs import SECOND
from ._link import Link
from ._route import Route
from ._state import HANDSHAKE_TIMEOUT

_STORM_DURATION = 30 * SECOND  # after the loss of a server, the others may be busy with handshakes for so long
_MAX_POLLS = 2  # with two, one frozen address delays no search


class LeaderSearch:
    """Decides from the core's route and links. It changes neither."""

    def __init__(self, route: Route, links: set[Link], tls: bool) -> None:
        self._route = route
        self._links = links
        self._tls = tls
        self._lost_address = ""  # the address of the last server that was lost
        self._storm_until = 0
        self._round = itertools.cycle(route.addresses)  # strictly in turn, so that slow addresses starve no other

    def note_loss(self, address: str, now: int) -> None:
        """A server that had answered has closed the connection."""
        self._lost_address, self._storm_until = address, now + _STORM_DURATION

    def note_silence(self, address: str, now: int) -> None:
        """Silence is a loss too, unless that server is busy with the clients of another."""
        if not self.expects_delay(address, now):
            self.note_loss(address, now)

    def expects_delay(self, address: str, now: int) -> bool:
        """Tell whether a slow server is more likely busy with handshakes than gone."""
        return self._tls and now < self._storm_until and address != self._lost_address

    def may_wait(self, link: Link, now: int) -> bool:
        """Tell whether a link stays open although its handshake is overdue."""
        if link.lingering or now >= link.last_read_at + HANDSHAKE_TIMEOUT:
            return False
        return self._is_one_node(link) and self.expects_delay(link.address, now)

    def _is_one_node(self, link: Link) -> bool:
        """The only configured address may reach another node with each connection."""
        return link.presumed_leader or len(self._route.addresses) > 1

    @property
    def polls(self) -> list[Link]:
        return [link for link in self._links if link.is_poll]

    def _awaited_poll(self) -> Link | None:
        """Return the scout to wait for instead of dialling another, or None if there is room."""
        polls = self.polls
        return next((one for one in polls if one.presumed_leader), polls[0] if len(polls) >= _MAX_POLLS else None)

    def next_address(self, silent: Link) -> str | None:
        """Return the address to ask while callers wait on a silent link, or None if it is time to wait."""
        if self._awaited_poll() is not None:
            return None
        asked = {link.address for link in self._links if link.has_extensions is None and self._is_one_node(link)}
        for _ in self._route.addresses:
            address = next(self._round)
            if address != silent.address and address not in asked:
                return address
        return None

    def poll_for_calls(self) -> Link | None:
        """Return the scout that queued calls should wait for, or None if they need a new link."""
        route = self._route
        poll = next((one for one in self.polls if one.address == route.target), None)
        if poll is None and not route.target_confirmed and route.target != self._lost_address:
            poll = self._awaited_poll()
        return poll if poll is not None and self._is_one_node(poll) else None
