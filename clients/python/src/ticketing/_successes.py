"""The keep of a scheduled job tells the server of its success, so it must arrive (client-rules.md §13.3).

It stays one call, whose deadline moves on in *rounds* until the lease ends. Once the keep time is over, that call is a
release, which is sent as a keep of 0 s.
"""

from ._inputs import SECOND, ceil_div
from ._state import EXTENSION_TIMEOUT, RELEASE_TIMEOUT, Call, Kind, Lease


def shorten_keep(call: Call, lease: Lease, now: int) -> None:
    """Have the next copy of the keep ask for what is left of the keep time. If nothing is, make it a release."""
    call.seconds = min(call.seconds, ceil_div(call.kept_until - now, SECOND))
    if call.seconds <= 0:
        call.kind, call.kept_until = Kind.RELEASE, min(call.kept_until, now)
        lease.has_succeeded = True


def maybe_begin_round(call: Call, lease: Lease, now: int) -> None:
    """Move the deadline of a keep that has timed out, unless the job was told to stop."""
    if lease.is_cancelled is None or not lease.is_cancelled():
        timeout = EXTENSION_TIMEOUT if call.kind is Kind.EXTEND else RELEASE_TIMEOUT
        call.deadline, call.resend_count = min(now + timeout, call.expiry), 0
