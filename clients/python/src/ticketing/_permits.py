"""Several permits of a semaphore in one ticket (client-rules.md §7.13).

The *text* of their frames is the key and a *mask*, in which bit i stands for the ticket's token plus 1 plus i. A call
or a lease has that text in place of its key. An acquire's mask only counts the permits; the grant has its own.
"""

import re
from collections.abc import Callable
from functools import partial

from ._errors import InvalidInputError

_MAX_PERMITS = 64  # also the largest pool of which a caller can take several slots
MASK_SEPARATOR = b"  "  # no key set contains it
_MASK = re.compile(rb"[1-9a-f][0-9a-f]{0,15}")


def check_permits(permits: int, limit: int | None, slots: int | None) -> int:
    """Check `permits` against the limit or the number of slots, which must be valid."""
    if isinstance(permits, bool) or not isinstance(permits, int):
        raise InvalidInputError(f"permits is {permits!r}, must be a whole number")
    if permits == 1:
        return 1
    if permits > 1 and limit is None and slots is None:
        raise InvalidInputError(f"permits is {permits}, which needs limit or slots")
    most = min(limit or slots or 1, _MAX_PERMITS)
    if not 1 <= permits <= most:
        raise InvalidInputError(f"permits is {permits}, must be 1..{most}")
    if slots is not None and slots > _MAX_PERMITS:
        raise InvalidInputError(f"slots is {slots}, must be at most {_MAX_PERMITS} with several permits")
    return permits


def with_permits[L](hold: Callable[..., L], permits: int) -> Callable[..., L]:
    """Return the hold() that try_hold() calls. It omits the default, because an override may lack the parameter."""
    is_default = type(permits) is int and permits == 1
    return hold if is_default else partial(hold, permits=permits)


def ask_permits(key: bytes, permits: int) -> bytes:
    """Return the text of an acquire of several permits."""
    return b"%s%s%x" % (key, MASK_SEPARATOR, 2**permits - 1)


def bare_key(text: bytes) -> bytes:
    """Return a frame's keys without the mask."""
    return text.partition(MASK_SEPARATOR)[0]


def is_grant_of(text: bytes, asked: bytes) -> bool:
    """Tell whether a grant's text has the key, and as many permits, as that of an acquire of several."""
    key, mask = _split(text)
    asked_key, asked_mask = _split(asked)
    return asked_mask != 0 and (key, mask.bit_count()) == (asked_key, asked_mask.bit_count())


def hold_tokens(text: bytes, token: int) -> list[int]:
    """Return the token of each hold of a ticket."""
    _, mask = _split(text)
    if mask == 0:
        return [token]
    return [token + 1 + bit for bit in range(mask.bit_length()) if mask >> bit & 1]


def _split(text: bytes) -> tuple[bytes, int]:
    """Return the keys and the mask, which is 0 if it is absent or malformed."""
    key, _, digits = text.partition(MASK_SEPARATOR)
    return key, int(digits, 16) if _MASK.fullmatch(digits) else 0
