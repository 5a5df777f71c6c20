"""What the core knows of calls and grants."""

from __future__ import annotations

from enum import Enum, auto

from ._errors import TicketingError
from ._inputs import SECOND

NEVER = 1 << 63
RELEASE_TIMEOUT = 5 * SECOND  # §3.1
HANDSHAKE_TIMEOUT = 10 * SECOND  # a server allows no more (protocol.md §8.5)
CLOSE_TIMEOUT = SECOND  # for work, grants in flight and releases (§9.5)
STORE_TIMEOUT = 5 * SECOND  # for the answer to an extension above 250 s, which the server writes to disk first
IMMEDIATE_TIMEOUT = 5 * SECOND  # an acquire with wait 0 has this to reach a server, and for its answer (§2.4)


class Kind(Enum):
    ACQUIRE = auto()
    RELEASE = auto()
    COMPENSATION = auto()  # releases a grant that no caller got
    EXTEND = auto()
    CANCEL = auto()  # withdraws an acquire whose outcome reaches no caller
    MAX_HOLD = auto()  # asks for that setting, and changes nothing at the server
    INSPECT = auto()
    TOMBSTONE = auto()  # a copy of an extension that was given up, and may still be executed (§5.5)
    GROUP = auto()  # is never sent: it waits for other calls, or for its deadline


class State(Enum):
    """Of a ticket (§9.1)."""

    HELD = auto()
    KEEPING = auto()  # a keep is in flight; if it is refused, the ticket is held again
    KEPT = auto()
    DOUBTFUL_KEEP = auto()
    RELEASING = auto()
    DOUBTFUL_RELEASE = auto()
    RELEASED = auto()
    LOST = auto()


RELIED_ON = (State.HELD, State.KEEPING, State.DOUBTFUL_KEEP)  # the work needs its lock, so an expiry is a loss
RELEASE_STATES = (State.RELEASING, State.DOUBTFUL_RELEASE, State.RELEASED)
FREED_NOTE = "; the server says that the token no longer holds the key; an operator may have freed it"
STALLED_NOTE = "; no renewal could be attempted, because the event loop was blocked or the process stalled"


class Call:
    """An acquire, a release or an extension on its way."""

    waiter: object = None  # the front end's; None: no caller waits
    reply_deadline = 0  # sent: when to stop waiting for the answer, or to send it again
    completed = False
    error: TicketingError | None = None  # settled without success
    holder_limit = 1  # the limit of an acquire, also in its extensions
    name = ""  # of the holder, likewise; empty: the client's
    wait_start = 0  # when its caller began to wait
    sent_on = ("", 0)  # address and channel of an acquire that was sent, also in its cancellation
    inspect_reply = b""  # of an inspect

    # Of an acquire:
    lease_seconds = 0  # seconds
    immediate = False  # wait 0
    grace_used = False  # overdue was put off once
    group: Call | None = None  # is settled by the first grant of several calls, or when all have failed
    open_calls = 0  # of a group
    lease_start = 0  # if it is granted from now on, the lease began later than this (§2.11)
    probe_at = NEVER  # when since is to be renewed
    token = 0  # of the grant
    survives = False  # another attempt follows if this one is lost (§8.4)
    mixes_limits = False  # with other limits
    is_job = False  # an acquire of hold or lead
    is_retry = False  # its caller has had a place in the queue
    ping_check_at = NEVER  # when to check next that it has reached the server (§8.4)
    arrival_unconfirmed = False  # it was given up by that check
    wait_truncated = False  # the server took only a part of the wait
    abandoned = False  # its caller has left, and that is dealt with
    cancellation: Call | None = None

    # Of a release or an extension:
    expiry = 0  # the lease ends then at the earliest; 0: not known
    resent = False  # an earlier one may have been executed
    resend_count = 0
    pinged_at = 0  # when it was last overdue, and its link was given more time (§7.8)
    confirmed = False  # the server has said that this request succeeded
    seconds = 0  # of an extension; its since is when it was sent
    max_expiry = 0  # of an extension: the server refuses a lease that ends later, because of MAX_HOLD
    renewed_lease: Lease | None = None  # in the background
    may_be_undone = False  # when it was sent, a shorter extension was unanswered on another link (§5.5)
    loss_note = ""  # for the message if the token does not hold the key
    ticket_lease: Lease | None = None  # of a ticket's keep or release: its outcome is the next state
    kept_until = 0  # of a keep
    retry_until = NEVER  # of a keep: the disk's refusal is final from then on
    resumes_renewals = False  # of a keep: if it is refused, renewals go on
    background = False  # a job's release that is resent; close does not wait for it

    def __init__(self, kind: Kind, id: int, key: bytes, deadline: int) -> None:
        self.kind = kind
        self.id = id  # owner of an acquire or a cancellation, token of the others
        self.key = key
        self.deadline = deadline
        self.needs_extensions = b" " in key  # only a server that has answered H can execute it

    @property
    def reply_key(self) -> tuple[int, bytes]:
        """What its reply repeats."""
        return self.id, b"" if self.kind is Kind.INSPECT else self.key


class Lease:
    """A grant that a caller has."""

    state = State.HELD
    last_release: Call | None = None  # the last one
    work_done = False  # a keep may have succeeded, so a leader's work is not repeated
    max_expiry = 0  # it is extended up to this time
    holder_limit = 1  # the limit of its acquire
    name = ""  # likewise
    expiry_margin = 0  # ends is so much earlier than the server's lease
    due_at = NEVER  # when it is to be extended, or released
    release_when_due = False  # it is released then
    renewal: Call | None = None  # the latest one
    max_hold = 0  # seconds, if it is extended
    loss_note = ""  # why it is not extended in full, as the end of a message
    caller: object = None  # the thread or task that acquired it
    in_block = False  # close waits for its release (§9.5)
    block_ended = False  # its release may not have begun yet
    resends_release = False  # its last release is resent in the background if it gets no answer (§9.3)

    def __init__(self, key: bytes, token: int, seconds: int, granted_after: int) -> None:
        self.key = key
        self.token = token
        self.seconds = seconds
        self.granted_after = granted_after  # not later than the grant
        self.received_at = granted_after  # not earlier than the grant
        self.expiry = granted_after + seconds * SECOND  # at the earliest
