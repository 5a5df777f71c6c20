"""The errors. Three classes say what is known after a failed call."""

from __future__ import annotations


class TicketingError(Exception):
    """Base of all errors of this package."""


class NotGrantedError(TicketingError):
    """The server has decided, and the answer is no. This is final."""


class NotExecutedError(TicketingError):
    """Certainly nothing was done. Trying again is safe, but does not cure a denial or invalid input."""


class IndeterminateError(TicketingError):
    """It may have happened or not. Do not enter the critical section.

    The client cancels the attempt, and releases a grant that still arrives. If the server cannot be told, the key is
    free at the end of its lease.
    """


class WaitTimeoutError(NotGrantedError, TimeoutError):
    """The wait ended without a grant: another program has the key."""


class BusyError(NotGrantedError):
    """A queue or another limit of the server is full. Ask again after a pause."""


class NotHeldError(NotGrantedError):
    """The token did not hold the key when it was released: the lease had ended."""


class UnavailableError(NotExecutedError, TimeoutError):
    """No server could be reached in time. The message has the last reason."""


class HandshakeError(UnavailableError):
    """Client and server do not agree on secret or TLS. Only other settings help."""


class PausedError(UnavailableError):
    """The server grants nothing yet after a crash or recovery."""


class UnsupportedError(NotExecutedError):
    """The server, or a member of its cluster, is too old for a limit, a reader, a long wait, a name or a key set."""


class ClientClosedError(NotExecutedError):
    """The client was closed."""


class InvalidInputError(NotExecutedError, ValueError):
    """A key or a duration is not one that the protocol allows."""


class NestedHoldError(NotExecutedError):
    """An enclosing `hold` of this thread or task has the key. Locks are not reentrant."""


class RefusedError(NotExecutedError):
    """The server refuses this request. Trying again does not help."""


class DeniedError(RefusedError):
    """The user of this client's secret has no access to the key."""


class NoExtensionsError(NotExecutedError):
    """The server extends no lease, or not for that long: its setting MAX_HOLD is 0, or too small."""


class InsufficientLeaseError(IndeterminateError):
    """The grant came with less of its lease than the budget. It is being released."""


class LeaseExpiredError(TicketingError):
    """The lease ended before the block did: the key may be held by another program."""


class ReleaseError(TicketingError):
    """The block has run, and the release behind it failed. ``__cause__`` says how.

    With a `NotHeldError` as the cause, the lease expired before the block did: check what the block has written.
    """
