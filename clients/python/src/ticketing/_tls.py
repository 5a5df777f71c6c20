"""TLS without I/O, so that asyncio and threads share it, and so that one side can be closed alone."""

from __future__ import annotations

import ssl


class Tls:
    """One side of a TLS connection: bytes of the network on one side, plain bytes on the other."""

    def __init__(self, context: ssl.SSLContext, host: str) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._ready = False
        self.closed = False  # the server has closed its side
        self.receive(b"")  # begins the handshake

    def receive(self, data: bytes) -> bytes:
        """Take bytes of the network, and return the plain ones. Raises ssl.SSLError."""
        self._incoming.write(data)
        plain = []
        try:
            if not self._ready:
                self._tls.do_handshake()
                self._ready = True
            while piece := self._tls.read(65536):
                plain.append(piece)
            self.closed = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.closed = True
        return b"".join(plain)

    def send(self, plain: bytes) -> bytes:
        """Take plain bytes, and return all that is to be sent. Before the handshake is done there are none to take."""
        if plain:
            self._tls.write(plain)
        return self._outgoing.read()
