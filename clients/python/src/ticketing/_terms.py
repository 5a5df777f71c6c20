"""Checks the arguments of an acquire."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable

from ._errors import (
    InvalidInputError,
)
from ._inputs import (
    DEFAULT_WAIT,
    MAX_LEASE,
    MAX_LONG_WAIT,
    MAX_SET,
    MAX_WAIT,
    SECOND,
    Duration,
    check_duration,
    check_flag,
    check_holders,
    check_keep,
    check_key,
    check_slots,
)
from ._steps import Terms

log = logging.getLogger("ticketing")


def make_terms(
    budget: Duration,
    wait: Duration,
    lease: Duration,
    extend: bool = False,
    keep: Duration = 0,
    slots: int = 0,
    leads: bool = False,
    limit: int | None = None,
    shared: bool = False,
    long_wait: Duration | None = None,
) -> Terms:
    """Check the arguments of an acquire."""
    check_slots(slots)
    keep = check_keep(keep)
    if long_wait is not None:
        if wait is not DEFAULT_WAIT:
            raise InvalidInputError("only one of wait and long_wait can be given")
        wait = check_duration("long_wait", long_wait, 0, MAX_LONG_WAIT)
    elif wait is DEFAULT_WAIT and keep:  # a caller that outwaits keep would do the work again
        wait = min(DEFAULT_WAIT, keep // 3)
    else:
        wait = check_duration("wait", wait, 0, MAX_WAIT)
    wait = math.ceil(wait)
    if 0 < keep <= wait:
        log.warning("wait (%d s) is not less than keep (%g s): a waiting caller will do the work again", wait, keep)
    lease = math.ceil(max(check_duration("lease", lease, 0, MAX_LEASE), min(keep, MAX_LEASE)))
    if lease == 0:
        raise InvalidInputError("lease is 0, must be 1 to 250 seconds")
    budget = check_duration("budget", budget, 0, MAX_LEASE)
    if budget > lease:
        raise InvalidInputError(f"budget is {budget!r}, which is more than the lease of {lease} seconds")
    return Terms(
        math.ceil(budget * SECOND),
        wait,
        lease,
        check_flag("extend", extend),
        keep,
        slots,
        leads,
        check_holders(limit, shared, slots),
    )


def check_keys(keys: Iterable[str], slots: int = 0) -> list[bytes]:
    """Return the keys in the order in which all clients acquire them: so they never wait for each other in a circle."""
    if isinstance(keys, str):
        raise InvalidInputError("keys is a str: give a list")
    data = sorted(check_key(key) for key in keys)
    if not data or len(set(data)) < len(data):
        raise InvalidInputError(f"keys is {data!r}: give at least one, and each once")
    if slots:
        check_key(f"{data[0].decode()}/{slots}")
    return data


def check_set(keys: Iterable[str]) -> list[bytes]:
    """Return the set as the one key that the protocol carries."""
    data = check_keys(keys)
    if len(data) > MAX_SET:
        raise InvalidInputError(f"a set has {len(data)} keys, must be 1..{MAX_SET}")
    return [b" ".join(data)]
