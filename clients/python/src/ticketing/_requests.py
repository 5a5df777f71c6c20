"""Chooses the frame for a call, by the server's protocol level: 0 is the base protocol, 1 and 2 extend it."""

from __future__ import annotations

from . import _codec as codec
from ._inputs import MAX_LONG_WAIT, MILLISECOND, SECOND
from ._state import Call, Kind


def acquire_request(call: Call, wait: int, level: int, now: int) -> bytes:
    """Encode an acquire. `wait` is in nanoseconds; below level 2 it must be whole seconds.

    A call with `retries_indeterminate` uses the newest frame that the server knows. At level 2, a retry reports how
    long it has waited, to be queued fairly.
    """
    if level == 2 and (call.retries_indeterminate or call.is_retry):
        waited = min(now - call.wait_start, MAX_LONG_WAIT * SECOND) if call.is_retry else 0
        times = waited // MILLISECOND, now // MILLISECOND
        return codec.wait_frame(
            call.id, wait // MILLISECOND, call.lease_seconds, call.holder_limit, call.mixes_limits, *times, call.key
        )
    if level and (call.needs_level1 or call.retries_indeterminate):
        return codec.acquire_with_frame(call.id, wait // SECOND, call.lease_seconds, call.holder_limit, call.key)
    return codec.acquire_frame(call.id, wait // SECOND, call.lease_seconds, call.key)


def resendable_request(call: Call, level: int) -> bytes:
    """Encode any call but an acquire. These calls may be resent."""
    if call.kind is Kind.CANCEL:
        return codec.cancel_frame(call.id, call.key)
    if call.kind is Kind.INSPECT:
        return codec.inspect_frame(call.id, call.key)
    if call.kind not in (Kind.EXTEND, Kind.MAX_HOLD):  # a MAX_HOLD query is sent as an extension
        return codec.release_frame(call.id, call.key)
    if level == 0:
        return codec.extend_frame(call.id, call.seconds, call.key)
    # KEEP is a ticket's last extension. A renewal uses RENEW, which never shortens the lease, or SET below level 2.
    mode = codec.KEEP if call.renewed_lease is None else codec.RENEW if level == 2 else codec.SET
    return codec.extend_with_frame(call.id, call.seconds, call.holder_limit, mode, call.key)
