"""The example that programs have copied from releases up to 0.14.0. It must keep working unchanged."""

from __future__ import annotations

import logging
import ssl
from pathlib import Path
from typing import Any


class RenewingContext(ssl.SSLContext):
    """Reads the certificate and its key for each connection. While they are unusable, the last good pair serves.

    Each pair gets a context of its own, because a failed load_cert_chain can leave a context without a key.
    """

    def __new__(cls, ca_file: str, cert_file: str, key_file: str) -> RenewingContext:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, ca_file: str, cert_file: str, key_file: str) -> None:
        self.load_verify_locations(ca_file)  # raises for an empty file, which would mean the system's CAs below
        self._ca = Path(ca_file).read_text("ascii", "ignore")
        self._files = Path(cert_file).absolute(), Path(key_file).absolute()
        self._contents: list[bytes] = []
        self._load()

    def _load(self) -> None:
        contents = [file.read_bytes() for file in self._files]
        if contents != self._contents:
            context = ssl.create_default_context(cadata=self._ca)
            context.load_cert_chain(*self._files)
            self._context, self._contents = context, contents

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        """The client calls this for each connection."""
        try:
            self._load()
        except OSError as error:
            logging.getLogger(__name__).warning("using the last client certificate: %s", error)
        return self._context.wrap_bio(*args, **options)
