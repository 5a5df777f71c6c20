"""A client for the Ticketing lock server.

`Client` is for threads and `AsyncClient` for asyncio. Both have the same calls::

    from ticketing import Client

    with Client("127.0.0.1:5225") as client:
        with client.hold("invoice-4711") as ticket:
            charge(ticket.token)

After a failed call, the class of the error says what is known: `NotGrantedError`, `NotExecutedError` or
`IndeterminateError`. The README lists the others.

For readers: `_core` is the client without I/O, a state machine, and `_link` is its part for one connection. `_runner`
and `_aio_runner` connect it to sockets, and `_threads` and `_aio` have the calls. `_codec` has the frames, `_route`
chooses the server, and `_ticket` is what a caller gets.
"""

from ._aio import AsyncClient, AsyncTicket
from ._errors import (
    BusyError,
    ClientClosedError,
    DeniedError,
    HandshakeError,
    IndeterminateError,
    InsufficientLeaseError,
    InvalidInputError,
    LeaseExpiredError,
    NestedHoldError,
    NoExtensionsError,
    NotExecutedError,
    NotGrantedError,
    NotHeldError,
    PausedError,
    RefusedError,
    ReleaseError,
    TicketingError,
    UnavailableError,
    UnsupportedError,
    WaitTimeoutError,
)
from ._inspect import KeyInfo
from ._key import key
from ._threads import Client, Ticket
from ._ticket import Tickets

__all__ = [
    "AsyncClient",
    "AsyncTicket",
    "BusyError",
    "Client",
    "ClientClosedError",
    "DeniedError",
    "HandshakeError",
    "IndeterminateError",
    "InsufficientLeaseError",
    "InvalidInputError",
    "KeyInfo",
    "LeaseExpiredError",
    "NestedHoldError",
    "NoExtensionsError",
    "NotExecutedError",
    "NotGrantedError",
    "NotHeldError",
    "PausedError",
    "RefusedError",
    "ReleaseError",
    "Ticket",
    "TicketingError",
    "Tickets",
    "UnavailableError",
    "UnsupportedError",
    "WaitTimeoutError",
    "key",
]
