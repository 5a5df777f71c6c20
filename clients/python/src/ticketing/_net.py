"""Name look-ups and socket options, for asyncio and threads."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import threading
from concurrent.futures import Future
from typing import Any

from ._inputs import check_address

Found = list[Any]  # as getaddrinfo returns it
STALE_AFTER = 0.25  # seconds to wait for a look-up before the previous answer is used
_NO_SUCH_HOST = socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)


class Resolver:
    """Looks up names on threads of its own. A slow look-up outlives its link, and serves a later one."""

    def __init__(self) -> None:
        self._pending: dict[str, Future[Found]] = {}
        self._previous: dict[str, Found] = {}

    def look_up(self, address: str) -> tuple[Future[Found], Found]:
        """Return the look-up in flight, and the previous answer if there is one."""
        host, port = check_address(address)
        new: Future[Found] = Future()
        new.set_running_or_notify_cancel()  # no waiter can cancel it
        with contextlib.suppress(ValueError):
            ipaddress.IPv4Address(host)
            new.set_result([(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port))])
            return new, []
        future = self._pending.setdefault(address, new)
        if future is new:
            threading.Thread(target=self._ask, args=(address,), name="ticketing-dns", daemon=True).start()
        return future, self._previous.get(address, [])

    def _ask(self, address: str) -> None:
        try:
            found = self._previous[address] = socket.getaddrinfo(*check_address(address), type=socket.SOCK_STREAM)
        except Exception as error:
            if isinstance(error, socket.gaierror) and error.errno in _NO_SUCH_HOST:
                self._previous.pop(address, None)  # the host is gone, and another may have its address
            found = self._previous.get(address, [])
            if not found:
                self._pending.pop(address).set_exception(OSError(f"the DNS look-up failed: {error}"))
                return
        self._pending.pop(address).set_result(found)


def tune(sock: socket.socket) -> None:
    """Send at once, and find a dead peer within half a minute."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("TCP_KEEPIDLE", 15), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 3)):
        if hasattr(socket, name):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
