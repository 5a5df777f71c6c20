"""Inputs are checked before anything is sent, and never changed silently (docs/reference/client-rules.md §1)."""

from __future__ import annotations

import math

from ._codec import MAX_KEY
from ._errors import InvalidInputError

MAX_WAIT = 255
MAX_LEASE = 250
MAX_SLOTS = 64
MAX_KEEP = 87600 * 3600  # the longest MAX_HOLD

SECOND = 1_000_000_000  # times are in nanoseconds: rounding up must be exact


def check_key(key: str) -> bytes:
    """Return the key as it is sent."""
    if not isinstance(key, str):
        raise InvalidInputError(f"key {key!r} is no str")
    try:
        data = key.encode()
    except UnicodeEncodeError:
        raise InvalidInputError(f"key {key!r} is not valid Unicode") from None
    for bad, name in ((b" ", "a space"), (b"\n", "a newline"), (b"\r", "a carriage return")):
        if bad in data:
            raise InvalidInputError(f"key {key!r} contains {name}")
    if not 1 <= len(data) <= MAX_KEY:
        raise InvalidInputError(f"key {key!r} has {len(data)} bytes, allowed are 1 to {MAX_KEY}")
    return data


def check_duration(name: str, value: float, low: int, high: int) -> float:
    """Return the value, which is in seconds and within low and high."""
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
        raise InvalidInputError(f"{name} is {value!r}, allowed are {low} to {high} seconds")
    return value


def check_slots(slots: int) -> None:
    if isinstance(slots, bool) or not isinstance(slots, int) or not 0 <= slots <= MAX_SLOTS:
        raise InvalidInputError(f"slots is {slots!r}, allowed are 1 to {MAX_SLOTS}, or 0 for the key itself")


def check_terms(budget: float, wait: float, lease: float) -> tuple[int, int, int]:
    """Return the budget in nanoseconds, and wait and lease in whole seconds, rounded up."""
    check_duration("wait", wait, 0, MAX_WAIT)
    check_duration("lease", lease, 0, MAX_LEASE)
    check_duration("budget", budget, 0, MAX_LEASE)
    whole = math.ceil(lease)
    if whole == 0:
        raise InvalidInputError("lease is 0, allowed are 1 to 250 seconds")
    if budget > whole:
        raise InvalidInputError(f"budget is {budget!r}, which is more than the lease of {whole} seconds")
    return math.ceil(budget * SECOND), math.ceil(wait), whole


def check_keep(keep: float, lease: float) -> float:
    """Return the lease of a key that is to stay locked for keep seconds, as far as a lease can be that long."""
    check_duration("keep", keep, 0, MAX_KEEP)
    return max(lease, min(keep, MAX_LEASE))


def check_token(token: int) -> int:
    if isinstance(token, bool) or not isinstance(token, int) or not 0 <= token < 1 << 64:
        raise InvalidInputError(f"token is {token!r}, allowed are 0 to 2**64 - 1")
    return token


def check_address(address: str) -> tuple[str, int]:
    """Return host and port of "host:port" or "[IPv6]:port"."""
    host, colon, port = address.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        host = ""  # an IPv6 address without brackets
    if not (colon and host and port.isascii() and port.isdigit() and 1 <= int(port) <= 65535):
        raise ValueError(f"address {address!r} is not host:port")
    return host, int(port)
