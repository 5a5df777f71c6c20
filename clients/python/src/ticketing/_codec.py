"""Frames and greetings: what goes over the wire (docs/reference/protocol.md)."""

from __future__ import annotations

import base64
import hashlib
import re
from struct import Struct

MAX_KEY = 128
MAX_FRAME = 192

GRANTED, TIMEOUT, BUSY, RELEASED, NOT_HELD, EXTENDED, MOVED, LEADER, ERROR = b"ATBRNKMLE"
NEWLINE = 10

# Bytes in front of the text, by op.
_HEADS = {GRANTED: 17, TIMEOUT: 9, BUSY: 9, RELEASED: 9, NOT_HELD: 9, EXTENDED: 9, MOVED: 1, LEADER: 1, ERROR: 1}

_acquire = Struct(">cBBQ").pack
_release = Struct(">cQ").pack
_extend = Struct(">cQI").pack
_number = Struct(">Q").unpack_from
_grant = Struct(">QQ").unpack_from

_greeting = re.compile(rb"(none|SHA-256) ([A-Za-z0-9_-]{8})")


class MalformedError(ValueError):
    """The bytes are no reply. Nothing behind them can be trusted."""


def acquire_frame(owner: int, wait: int, lease: int, key: bytes) -> bytes:
    return _acquire(b"A", wait, lease, owner) + key + b"\n"


def release_frame(token: int, key: bytes) -> bytes:
    return _release(b"R", token) + key + b"\n"


def extend_frame(token: int, seconds: int, key: bytes) -> bytes:
    return _extend(b"K", token, seconds) + key + b"\n"


def parse_reply(data: bytes, start: int) -> tuple[int, int, int, bytes, int] | None:
    """Return (op, token, owner, text, end) of the reply at start, or None if it is not whole yet.

    The text is a key, an address or a reason. A token or owner that a reply does not have is 0.
    """
    op = data[start]
    if op == NEWLINE:
        return NEWLINE, 0, 0, b"", start + 1
    head = _HEADS.get(op)
    if head is None:
        raise MalformedError(f"a reply begins with {data[start : start + 1]!r}")
    text = start + head
    end = data.find(b"\n", text, start + MAX_FRAME + 1)
    if end < 0:
        if len(data) - start > MAX_FRAME:
            raise MalformedError("a reply is longer than 192 bytes")
        return None
    token = owner = 0
    if op == GRANTED:
        token, owner = _grant(data, start + 1)
        if token == 0:
            raise MalformedError("a grant has token 0")
    elif op in (TIMEOUT, BUSY):
        (owner,) = _number(data, start + 1)
    elif head == 9:
        (token,) = _number(data, start + 1)
    if head > 1 and end == text:
        raise MalformedError("a reply has no key")
    return op, token, owner, data[text:end], end + 1


def parse_greeting(line: bytes) -> tuple[bool, bytes]:
    """Return whether the server requires a secret, and its nonce."""
    match = _greeting.fullmatch(line)
    if match is None:
        raise MalformedError(f"the server's first line, {line[:40]!r}, is no greeting of this protocol")
    return match[1] != b"none", match[2]


def digest(secret: bytes, nonce: bytes) -> bytes:
    """Return what proves the secret to a server that has sent this nonce."""
    return base64.urlsafe_b64encode(hashlib.sha256(secret + nonce).digest()).rstrip(b"=")
