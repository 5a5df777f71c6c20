"""Names a group of workers, and deals its keys (client-rules.md §14.1 to §14.3).

Both are a contract between releases and languages: a change to either needs another group key.
"""

import hashlib
from collections.abc import Iterable

from ._codec import MAX_KEY
from ._errors import InvalidInputError
from ._inputs import MAX_SLOTS, ceil_div, check_key

MAX_WORKERS = MAX_SLOTS
_MAX_KEYS = 1024
_MAX_FIRST_KEY = MAX_KEY - len(f"/workers-01234567/{MAX_WORKERS - 1}")  # bytes


class Group:
    """The workers that have the same list. `key` is the key of which each holds a slot."""

    def __init__(self, keys: Iterable[str]) -> None:
        if isinstance(keys, (str, bytes)) or not isinstance(keys, Iterable):
            raise InvalidInputError(f"keys is {keys!r}, must be a list of keys")
        data = sorted({check_key(key) for key in keys})
        if not 1 <= len(data) <= _MAX_KEYS:
            raise InvalidInputError(f"spread has {len(data)} keys, must be 1..{_MAX_KEYS}")
        self.keys = [key.decode() for key in data]
        if len(data[0]) > _MAX_FIRST_KEY:
            raise InvalidInputError(
                f"the first key in sorted order, {self.keys[0]!r}, has {len(data[0])} bytes, must be at most "
                f"{_MAX_FIRST_KEY}: the group's own keys add a suffix to it"
            )
        digest = hashlib.sha256(b" ".join(data)).hexdigest()
        self.key = f"{self.keys[0]}/workers-{digest[:8]}"

    def seat_key(self, seat: int) -> str:
        return f"{self.key}/{seat}"


def deal(keys: list[str], workers: int) -> list[list[str]]:
    """Return the share of each seat. Their sizes differ by at most 1.

    It adds one seat at a time, which takes what the earlier seats then have too many. So a new seat moves no other key.
    """
    shares = [keys.copy()]
    for seats in range(2, workers + 1):
        taken: list[str] = []
        for seat, share in enumerate(shares):
            size = ceil_div(len(keys) - seat, seats)
            taken += share[size:]
            del share[size:]
        shares.append(taken)
    return shares
