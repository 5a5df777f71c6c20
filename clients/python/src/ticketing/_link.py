"""One connection without I/O: the greeting, what was sent, and the answers."""

from __future__ import annotations

import ssl
from collections.abc import Iterable
from typing import Protocol

from . import _codec as codec
from ._errors import (
    BusyError,
    DeniedError,
    HandshakeError,
    IndeterminateError,
    NoExtensionsError,
    NotHeldError,
    PausedError,
    RefusedError,
    TicketingError,
    UnavailableError,
    UnsupportedError,
    WaitTimeoutError,
)
from ._inputs import MAX_LEASE, MAX_WAIT, MILLISECOND, SECOND, check_address
from ._requests import acquire_request, repeatable_request
from ._secrets import Secrets
from ._state import HANDSHAKE_LIMIT, IMMEDIATE_LIMIT, NEVER, STORE_LIMIT, Call, Kind
from ._tls import Tls

_GRACE = 250 * MILLISECOND  # an answer of the server may come this late (§2.7)
_STALL = 50 * MILLISECOND  # when the client notices so late that time is up, the whole process stood still (§2.7)
_REPEAT_AFTER = SECOND  # a release without an answer is sent again, then after twice that (§3.4)
_TLS_LIMIT = 5 * SECOND
_GREETING_LIMIT = 3 * SECOND
_HELLO_LIMIT = 3 * SECOND  # for its answer, if a call depends on that
_NUDGE_AFTER = 250 * MILLISECOND
_PROBE_SPACING = MILLISECOND  # between probes when many calls wait (§2.11)
_LOOK_INTERVAL = SECOND // 2  # between looks whether a server hangs, while calls wait (§2.12)
_SILENT_LOOKS = 10  # without a byte: then a probe is sent. After as many more, the server hangs
_SUSPECT_LOOKS = 2  # the same in a cluster, but after as many more the others are asked who leads (§2.13)
_OUTLASTS_HANG = 15 * SECOND  # such a wait has time for another attempt after that of a hung server (§8.4)
STRAY_LIMIT = 60 * SECOND  # by then the server has closed a connection that delivers nothing (protocol.md §1.9)
_CANNOT_STORE = (
    "the server is unavailable: its disk cannot store the extension"
    "; or, after a crash, the hold has no place in its quota"
)
_LIMIT_HINT = "; the server may have reached MAX_CONNECTIONS, or the user its max_connections"
_EXTENSIONS = (Kind.EXTEND, Kind.MAX_HOLD)
_DEPEND_ON_LEVEL = (*_EXTENSIONS, Kind.INSPECT)
_ANSWERS = {
    codec.RELEASED: (Kind.RELEASE, Kind.COMPENSATION),
    codec.EXTENDED: (*_EXTENSIONS, Kind.STRAY),
    codec.NOT_HELD: (Kind.RELEASE, Kind.COMPENSATION, *_EXTENSIONS, Kind.STRAY),
    codec.CANCELLED: (Kind.CANCEL,),
    codec.INSPECTED: (Kind.INSPECT,),
}


class LinkOwner(Protocol):
    """What a link reports to."""

    changed: list[Link]
    secrets: Secrets
    hello: bytes
    max_hold: int
    hold_stale: bool
    tls: ssl.SSLContext | None

    def watch(self, time: int) -> None: ...
    def settle(self, call: Call, error: TicketingError | None = None) -> None: ...
    def again(self, calls: list[Call], now: int, resent: bool) -> None: ...
    def compensate(self, key: bytes, token: int, now: int) -> None: ...
    def cancel(self, call: Call, now: int) -> None: ...
    def stop_extending(self) -> None: ...
    def races(self, call: Call, own: Link) -> bool: ...
    def park(self, call: Call, until: int) -> None: ...
    def others(self, link: Link) -> list[str]: ...
    def suspect(self, link: Link, now: int) -> None: ...
    def found_leader(self, scout: Link, now: int) -> None: ...
    def overdue(self, link: Link, now: int) -> None: ...
    def expects_delay(self, link: Link, now: int) -> bool: ...
    def welcomed(self, link: Link, now: int) -> None: ...
    def proved(self, link: Link) -> None: ...
    def steer(self, link: Link, leader: str, now: int) -> None: ...
    def silent(self, link: Link, now: int) -> None: ...
    def answered(self, link: Link, now: int) -> None: ...
    def refused(self, link: Link, now: int) -> None: ...
    def end(
        self, link: Link, error: Exception, now: int, *, unexecuted: bool = ..., leader: str = ..., electing: bool = ...
    ) -> None: ...


class Link:
    """One connection. The front end calls begin, received and lost, and sends what take returns."""

    _secret = b""  # that it has proved
    resolving = False  # the front end looks up its host
    connected = False
    open = False  # it was greeted: requests may be sent
    left = False  # it is only read until the server closes
    left_at = NEVER
    ended = False
    shut = False  # close the sending side when everything is sent
    proven = False  # it has answered a request
    has_extensions: bool | None = None  # None: its hellos are not answered yet
    level = 0  # of the extensions
    channel = generation = 0  # §7.7
    scouts = False  # it only asks whether its server leads, with the first hello (§2.13)
    fences = False  # it only takes over a channel (§7.7)
    fenced = False  # a later link has taken over its channel, so no further request of it executes
    leads = False  # a redirect or an earlier answer has said that its server leads
    of_holder = False  # a lease was running when it was dialled
    dns_failure = ""  # "no such host", if it goes to the previous address
    heard = 0  # when something was last received, or else when it was dialled
    silent_looks = 0  # since then; late ones do not count
    suspected = False  # another server may lead by now
    silenced = False  # it was retired for silence, and has not answered since (§3.4)
    transport: object = None  # the front end's
    peer: object = None  # the socket address that the front end has dialled last, until a request is answered
    failed_peer: object = None  # that of the last link to this address that came to nothing

    _look_at = NEVER  # NEVER: no call waits
    _pinged = False  # since something was last received
    _retired = False  # it takes no more calls
    _max_hold = 0  # as H has said
    _user = ""  # likewise
    _name = ""  # of the last hello; empty: the client's
    _hello_by = NEVER
    _nudge_at = NEVER
    _tls: Tls | None = None
    _rest = b""  # a reply that is not whole yet

    def __init__(self, core: LinkOwner, address: str, deadline: int) -> None:
        self.address = address
        self.deadline = deadline  # of connecting, of the greeting, or of lingering
        self.acquires: dict[int, Call] = {}  # unanswered, by owner
        self.abandoned: dict[int, bytes] = {}  # keys by owner: their callers have left
        self.waits_until = 0  # the last wait of an abandoned attempt is over at the server
        self.releases: dict[tuple[int, bytes], list[Call]] = {}  # unanswered, by token and key; extensions too
        self._core = core
        self._out: list[bytes] = []
        self._probes: dict[bytes, tuple[int, list[Call]]] = {}  # when sent, and for which calls, by key

    # The connection

    def time_share(self, addresses: int, now: int) -> float:
        """Return for how many seconds to try the first of these addresses of the host."""
        return max(0.1, (self.deadline - now) / SECOND / addresses)

    @property
    def uses_unknown_host(self) -> bool:
        """Whether it may connect to the previous address after "no such host" (§4.2)."""
        return self.of_holder and getattr(self._core.tls, "check_hostname", False)

    def begin(self, now: int) -> None:
        """It is connected. The server speaks first."""
        self.connected = True
        self.deadline = now + _GREETING_LIMIT
        if self._core.tls is not None:
            self.deadline = now + _TLS_LIMIT
            self._tls = Tls(self._core.tls, check_address(self.address)[0])
            self._core.changed.append(self)
        elif not self._core.secrets.pick():
            self._nudge_at = now + _NUDGE_AFTER
            self._core.watch(self._nudge_at)

    def lost(self, error: Exception | None, now: int) -> None:
        """The connection has ended, or could not be made."""
        closed = error is None or isinstance(error, (ConnectionResetError, BrokenPipeError))
        hint = _LIMIT_HINT if closed and self.has_extensions is None else ""
        if error is None:
            error = ConnectionError(f"{self.address}: the server closed the connection{hint}")
        elif not isinstance(error, TicketingError):
            cause, error = error, ConnectionError(f"{self.address}: {error}{hint}")
            error.__cause__ = cause
        self._core.end(self, error, now)
        if hint and self.level == 1:
            self._core.refused(self, now)

    def timeout(self) -> TimeoutError:
        """Return what keeps the link from opening."""
        why = "the connection was not established in time"
        if self.resolving:
            why = "the DNS look-up has not finished in time"
        elif self.connected:
            why = "the server sends no greeting: it is stuck, requires TLS, or is not a Ticketing server"
        return TimeoutError(f"{self.address}: {why}")

    def take(self) -> bytes:
        """Return what is to be sent now."""
        data = b"".join(self._out)
        self._out.clear()
        return self._tls.send(data) if self._tls else data

    def take_channel(self, channel: int, generation: int) -> None:
        """Make a scout an ordinary link, with the second hello."""
        self.scouts, self.channel, self.generation = False, channel, generation
        self._write(codec.channel_frame(channel, generation))

    def _write(self, data: bytes) -> None:
        self._out.append(data)
        self._core.changed.append(self)

    # Calls

    @property
    def busy(self) -> bool:
        """Whether an answer is awaited, other than that to a stray extension."""
        return bool(self.acquires or self.left) or any(
            call.kind is not Kind.STRAY for calls in self.releases.values() for call in calls
        )

    @property
    def has_unanswered_keep(self) -> bool:
        return any(self._sets_lease(call) for calls in self.releases.values() for call in calls)

    def may_shorten(self, keep: Call) -> bool:
        return any(self._sets_lease(call) and call.seconds < keep.seconds for call in self.releases.get(keep.slot, ()))

    def _sets_lease(self, call: Call) -> bool:
        return call.kind in (Kind.EXTEND, Kind.STRAY) and not (call.extends and self.level == 2)

    def ready(self, calls: Iterable[Call], now: int) -> bool:
        """Tell whether these calls can be sent, or depend on the answer to the hello (§7.1)."""
        if self.scouts:
            return False
        if self.has_extensions is None and any(
            call.needs_extensions or call.survives or call.repeated or call.kind in _DEPEND_ON_LEVEL for call in calls
        ):
            limit = HANDSHAKE_LIMIT if self._core.expects_delay(self, now) else _HELLO_LIMIT
            self._hello_by = min(self._hello_by, now + limit)
            self._core.watch(self._hello_by)
            return False
        return True

    def send(self, calls: list[Call], now: int) -> None:
        """Take these calls. From here on, a byte of them may have left (§2.5)."""
        for call in calls:
            if (call.needs_extensions and not self.has_extensions) or (call.kind is Kind.INSPECT and self.level < 2):
                kind = IndeterminateError if call.resent and call.kind is not Kind.INSPECT else UnsupportedError
                self._core.settle(call, kind("the server does not support this"))
            elif call.kind is Kind.ACQUIRE:
                self._send_acquire(call, now)
            elif call.background and now >= call.deadline:
                self._core.settle(call, IndeterminateError("the lease has expired"))
            elif self.has_extensions and not self._max_hold and call.kind in _EXTENSIONS:  # N would read as a lost key
                self._core.stop_extending()
                self._core.settle(call, NoExtensionsError("the server's MAX_HOLD is 0: it extends no lease"))
            elif self.has_extensions and call.kind is Kind.MAX_HOLD:
                call.token = self._max_hold
                self._core.settle(call)
            else:
                self._send_repeatable(call, now)
        self._core.changed.append(self)

    def _send_acquire(self, call: Call, now: int) -> None:
        # The wait is rounded up at the last moment (§2.3).
        unit = MILLISECOND if call.survives and self.level == 2 else SECOND
        wait = 0 if call.immediate else -((now - call.deadline) // unit) * unit
        call.since, call.path = now, (self.address, self.channel)
        call.overdue = max(call.deadline, now + wait + _GRACE)
        call.partial = wait > MAX_WAIT * SECOND and not self.has_extensions
        if call.partial:
            wait = MAX_WAIT * SECOND
        if self._checks_by_ping(call):
            call.overdue = min(call.deadline, now + _REPEAT_AFTER // 2)
        elif call.immediate:  # with slots, the deadline is that of the whole wait
            call.overdue = min(call.overdue, now + IMMEDIATE_LIMIT)
        elif call.survives:
            call.overdue = call.deadline + SECOND + _GRACE
            if self.level == 2:  # it does no worse than a wait of 0 (§8.4)
                call.overdue = max(call.overdue, call.began + IMMEDIATE_LIMIT)
                call.check_at = NEVER
                if not call.repeated and (wait < _OUTLASTS_HANG or now - self.heard >= SECOND):
                    call.check_at = now + SECOND
                    self._core.watch(call.check_at)
        if wait:
            call.probe_at = now + self._probe_interval(call.lease)
            self._core.watch(call.probe_at)
        if self._look_at == NEVER:
            self._look_at, self.silent_looks = now + _LOOK_INTERVAL, 0
            self._core.watch(self._look_at)
        self.acquires[call.id] = call
        self._core.watch(call.overdue)
        if call.name != self._name:
            self._rename(call.name)
        self._out.append(acquire_request(call, wait, self.level, now))

    def _checks_by_ping(self, call: Call) -> bool:
        """Tell whether an acquire is given up once a ping is unanswered, which leaves time for another (§8.4)."""
        return call.immediate and call.survives and not call.repeated and self.level == 2

    def _send_repeatable(self, call: Call, now: int) -> None:
        patience = STORE_LIMIT if call.seconds > MAX_LEASE else _REPEAT_AFTER
        if self.level == 2:
            call.checked, patience = 0, _REPEAT_AFTER // 2
        call.since, call.overdue = now, min(call.deadline, now + (patience << call.repeats))
        call.racing = call.kind is Kind.EXTEND and call.extends is None and self._core.races(call, self)
        self._core.watch(call.overdue)
        self.releases.setdefault(call.slot, []).append(call)
        if call.name != self._name and call.kind is Kind.EXTEND:
            self._rename(call.name)
        self._out.append(repeatable_request(call, self.level))

    def _rename(self, name: str) -> None:
        """Give the acquires and extensions that follow this name (§7.11)."""
        self._name = name
        self._out.append(self._hello)

    @property
    def _hello(self) -> bytes:
        return codec.renamed(self._core.hello, self._name) if self._name else self._core.hello

    def abandon(self, call: Call, now: int) -> None:
        """The caller has left. A grant that still comes is released (§2.7)."""
        del self.acquires[call.id]
        self.abandoned[call.id] = call.key
        self.waits_until = max(self.waits_until, call.overdue)
        if self.has_extensions is not False:
            self._core.cancel(call, now)
        if self._retired:
            self._cancel_here(call.id)

    def forget(self, release: Call) -> None:
        """Stop waiting for the answer to a release, if it was sent here."""
        calls = self.releases.get(release.slot, [])
        if release in calls:
            calls.remove(release)
            if not calls:
                del self.releases[release.slot]

    def retire(self) -> None:
        """It takes no more calls."""
        self._retired = True
        for owner in self.abandoned:
            self._cancel_here(owner)

    def reinstate(self) -> None:
        """It takes calls again."""
        self._retired = False

    def _cancel_here(self, owner: int) -> None:
        """A cancellation on another link could overtake its acquire, so a copy goes behind it (§7.3)."""
        if self.has_extensions and not self.ended and not self.shut:
            self._write(codec.cancel_frame(owner, self.abandoned[owner]))

    def give_up(self, why: str, now: int) -> None:
        """The server will not answer."""
        self.suspected = False
        for call in list(self.acquires.values()):
            self.abandon(call, now)
            self._core.settle(call, IndeterminateError(why))
        self._core.silent(self, now)

    def tick(self, now: int) -> None:
        """End what is overdue, and send probes."""
        if self.open and not (self.left or self.scouts or self.fences):
            self._sweep(now)
            return
        if self.deadline <= now:
            self._core.overdue(self, now)
            return
        if self._nudge_at <= now:
            # A server that speaks TLS waits for the client to begin. Empty frames make it refuse the client.
            self._nudge_at = NEVER
            self._write(b"\n" * 5)
        self._core.watch(min(self._nudge_at, self.deadline))

    def _sweep(self, now: int) -> None:
        self._look(now)
        silent = self.has_extensions is None and self._hello_by <= now
        self._core.watch(self._look_at)
        for call in list(self.acquires.values()):
            if self._checks_by_ping(call):
                self._maybe_wait_longer(call, now)
            if call.overdue <= now and not call.extended and now - call.overdue >= _STALL:
                call.extended, call.overdue = True, now + _GRACE  # the answer may lie unread in the socket
            if call.check_at <= now:
                self._check_reached(call, now)
            if call.overdue <= now or call.unreached:
                silent = True
                self.abandon(call, now)
                self._core.settle(call, IndeterminateError("the server has not answered in time"))
                continue
            if call.probe_at <= now + self._probe_interval(call.lease) // 4:
                self._probe(call, now)
            self._core.watch(min(call.overdue, call.probe_at, call.check_at))
        for id, calls in list(self.releases.items()):
            for call in calls:
                self._maybe_wait_longer(call, now)
            late = [call for call in calls if call.overdue <= now]
            calls[:] = [
                call if call.overdue > now else _stray(call, now)
                for call in calls
                if call.overdue > now or call.kind is Kind.EXTEND
            ]
            for call in calls:
                self._core.watch(call.overdue)
            if not calls:
                del self.releases[id]
            for call in late:
                silent = True
                call.repeats += 1
            self._core.again(late, now, resent=True)
        if silent:
            self._core.silent(self, now)

    def _maybe_wait_longer(self, call: Call, now: int) -> None:
        """A server that answers a hello is only waiting for its disk (§7.8)."""
        if self.level == 2 and call.overdue <= now < call.deadline and self.heard >= call.checked:
            call.checked, call.overdue = now, min(call.deadline, now + (_REPEAT_AFTER // 2 << call.repeats))
            self.ping()

    def _check_reached(self, call: Call, now: int) -> None:
        """Ping behind a first attempt, and give it up if nothing comes: a NAT may have dropped the link (§8.4)."""
        if not call.checked:
            call.checked, call.check_at = now, now + SECOND
            self.ping()
        elif self.heard >= call.checked:
            call.check_at = NEVER
        elif now - call.check_at >= _STALL and not call.extended:  # the answer may lie unread in the socket
            call.extended, call.check_at = True, now + _GRACE
        else:
            call.unreached = True

    def ping(self) -> None:
        if not self._pinged:
            self._pinged = True
            self._write(self._hello)

    def _look(self, now: int) -> None:
        """Look whether something has come. If not for a while, send a probe, and act if that is in vain too."""
        if now < self._look_at:
            return
        if not self.acquires:
            self._look_at, self.suspected = NEVER, False
            return
        if now - self._look_at < _STALL:  # otherwise this process was stopped, and answers may lie unread in the socket
            self.silent_looks += 1
        self._look_at = now + _LOOK_INTERVAL
        in_cluster = bool(self._core.others(self))
        patience = _SUSPECT_LOOKS if in_cluster else _SILENT_LOOKS
        if self.silent_looks >= patience and not self._probes:
            waiting = next((call for call in self.acquires.values() if call.probe_at != NEVER), None)
            if waiting is not None:
                self.silent_looks, waiting.probe_at = patience, now
        if self.silent_looks >= 2 * _SILENT_LOOKS:
            self.give_up("the server hangs: it has sent nothing for 10 s", now)
        elif in_cluster and self.silent_looks >= 2 * patience:
            self.suspected = True
            self._core.suspect(self, now)

    # Probes: a release with token 0 is always answered, in the order of the grants for its key. So a grant that comes
    # after the answer was made after the probe was sent (§2.11).

    def _probe_interval(self, lease: int) -> int:
        """Return how often the since of a waiting call is renewed."""
        waiting = len(self.acquires) + len(self.releases)
        return min(max(lease * SECOND // 10, waiting * _PROBE_SPACING), lease * SECOND // 3)

    def _probe(self, call: Call, now: int) -> None:
        sent, calls = self._probes.get(call.key, (now, []))
        if sent == now:
            if not calls:
                self._probes[call.key] = (now, calls)
                self._write(codec.release_frame(0, call.key))
            calls.append(call)
            call.probe_at = NEVER
        else:  # one is under way for others
            call.probe_at = now + self._probe_interval(call.lease)

    def _probed(self, key: bytes) -> None:
        sent, calls = self._probes.pop(key, (0, []))
        for call in calls:
            if call.id not in self.acquires:  # its grant came before this answer
                continue
            call.since = sent
            call.probe_at = sent + self._probe_interval(call.lease)
            self._core.watch(call.probe_at)

    # Replies

    def received(self, data: bytes, now: int) -> None:
        """Take what the server sent."""
        if self.ended:
            return
        self.heard, self.silent_looks, self.suspected, self._pinged = now, 0, False, False
        try:
            if self._tls is not None:
                data = self._tls.receive(data)
                if not self.open:
                    self._core.changed.append(self)  # the handshake has something to send
            self._read(self._rest + data if self._rest else data, now)
            if self._tls is not None and self._tls.closed:
                self.lost(None, now)
        except ssl.SSLError as error:
            why = "the server does not speak TLS" if error.reason == "WRONG_VERSION_NUMBER" else f"TLS: {error}"
            self._core.end(self, HandshakeError(f"{self.address}: {why}"), now)
        except codec.MalformedError as error:
            kind = ConnectionError if self.open else HandshakeError
            self._core.end(self, kind(f"{self.address}: {error}"), now)
        self._core.answered(self, now)

    def _read(self, data: bytes, now: int) -> None:
        at = 0 if self.open else self._greeted(data)
        while self.open and at < len(data) and not self.ended:
            reply = codec.parse_reply(data, at, self.has_extensions is not False)
            if reply is None:
                break
            op, token, owner, text, at = reply
            if op in b"ATBUV":
                self._match_acquire(op, token, owner, text, now)
            elif op == codec.WELCOME or (op == codec.NOT_HELD and token in (codec.HELLO, codec.HELLO_2)):
                self._match_hello(op, token, text, now)
            elif op == codec.INSPECTED:
                if call := self._take_call(op, owner, b""):
                    call.answer = text
                    self._core.settle(call)
            elif op == codec.REFUSED:
                self._match_refusal(owner, text[0], text[1], text[2:], now)
            elif op in _ANSWERS:
                self._match_release(op, token or owner, text, now)
            elif op == codec.LEADER:  # says nothing about calls (protocol.md §9)
                self._core.steer(self, text.decode(errors="replace"), now)
            elif op == codec.MOVED:
                leader = text.decode(errors="replace")
                error = ConnectionError(f"{self.address}: the leader is at {leader!r}")
                self._core.end(self, error, now, unexecuted=True, leader=leader)
            elif op == codec.ERROR:
                self._refused(text.decode(errors="replace"), now)
        self._rest = data[at:]

    def _greeted(self, data: bytes) -> int:
        """Answer the greeting once it is whole, and return where the replies begin."""
        if data[:1] == b"\x15":  # a TLS alert
            raise codec.MalformedError("the server requires TLS")
        end = data.find(b"\n")
        if end < 0 and len(data) < 256:
            return 0
        required, nonce = codec.parse_greeting(data[:end])
        secret = self._secret = self._core.secrets.pick()
        if required and not secret:
            raise codec.MalformedError("the server requires a secret and the client has none")
        if secret and not required:
            raise codec.MalformedError("the client has a secret and the server has none")
        if required:
            self._write(codec.digest(secret, nonce) + b"\n")
        self._write(self._core.hello)
        if not self.scouts:
            self._write(codec.channel_frame(self.channel, self.generation))
        self.open = True
        self._nudge_at = NEVER
        return end + 1

    def _refused(self, reason: str, now: int) -> None:
        """The server ends the connection with a reason, which says what became of the calls (protocol.md §6)."""
        text = f"{self.address}: the server says {reason!r}"
        if reason == "auth_failed":
            self._core.secrets.handle_rejected(self._secret)
            self._core.end(self, HandshakeError(text + ": the secret is wrong"), now, unexecuted=True)
            return
        if reason == "bad_op":  # it has no extensions
            self._core.stop_extending()
            for calls in self.releases.values():
                for call in [call for call in calls if call.kind in _EXTENSIONS]:
                    calls.remove(call)
                    self._core.settle(call, NoExtensionsError("the server's MAX_HOLD is 0: it extends no lease"))
        unexecuted = reason in ("no_leader", "not_active")
        self._core.end(self, ConnectionError(text), now, unexecuted=unexecuted, electing=reason == "no_leader")

    def _match_hello(self, op: int, max_hold: int, text: bytes, now: int) -> None:
        if self.has_extensions is not None:
            return
        if self.scouts:
            self._core.found_leader(self, now)
            if self.ended:
                return
        if op == codec.WELCOME:
            self.level, self._max_hold = self.level + 1, max_hold
            self._user = text.partition(b"=")[2].decode(errors="replace")
            self._core.max_hold, self._core.hold_stale = max_hold, False
        if op == codec.NOT_HELD or self.level == 2:
            self.has_extensions, self.fences = self.level > 0, False
            self._core.secrets.handle_accepted(self._secret)
            self._core.welcomed(self, now)

    def _match_acquire(self, op: int, token: int, owner: int, key: bytes, now: int) -> None:
        call = self.acquires.get(owner)
        if call is None:
            # The caller has left. What matches nothing at all is ignored: it may be the lock of another program.
            if self.abandoned.get(owner) == key:
                del self.abandoned[owner]
                if op == codec.GRANTED:
                    self._core.compensate(key, token, now)
            return
        if call.key != key:
            raise codec.MalformedError("the server answered an attempt with another key")
        del self.acquires[owner]
        self._prove()
        if op == codec.GRANTED:
            call.token = token
            self._core.settle(call)
        elif op == codec.TIMEOUT:
            self._core.settle(call, WaitTimeoutError("timed out waiting for the lock: another program has the key"))
        elif op == codec.UNAVAILABLE:
            self._core.settle(call, PausedError("the server is unavailable: paused after a crash or recovery"))
        elif op == codec.UNSUPPORTED:
            self._core.settle(call, UnsupportedError("the server does not support this until every member is upgraded"))
        else:
            self._core.settle(call, BusyError("a limit of the server is reached"))

    def _take_call(self, op: int, id: int, key: bytes) -> Call | None:
        """Return the oldest call that this reply answers, unless it was given up."""
        calls = self.releases.get((id, key)) or self.releases.get((0, key)) or []  # the question for MAX_HOLD
        call = next((one for one in calls if one.kind in _ANSWERS.get(op, ())), None)
        if call is None:
            return None
        calls.remove(call)
        if not calls:
            del self.releases[call.slot]
        self._prove()
        return None if call.kind is Kind.STRAY else call

    def _match_release(self, op: int, token: int, key: bytes, now: int) -> None:
        if token == 0 and op == codec.NOT_HELD:
            self._probed(key)
            return
        call = self._take_call(op, token, key)
        if call is None:
            return
        call.token, call.confirmed = token, op != codec.NOT_HELD
        if call.kind is Kind.CANCEL:  # on another channel of the same server, it may have overtaken its acquire
            call.confirmed = call.path[0] != self.address or call.path[1] == self.channel
            self._core.settle(call)
        elif call.confirmed and call.racing:
            call.resent = True
            call.error = IndeterminateError("an earlier extension is unanswered, and may still shorten the lease")
            self._core.park(call, now)
        elif call.confirmed or (call.resent and now < call.ends):  # an earlier one has probably released it (§3.2)
            self._core.settle(call)
        elif call.kind is Kind.EXTEND and self.level < 2 and now + call.seconds * SECOND > call.limit:
            self._above_max_hold(call, now)  # the key may be held (§5.3)
        else:
            again = ", or an earlier release did it, whose answer was lost" if call.resent else ""
            text = "the token does not hold the key: its lease has expired"
            self._core.settle(call, NotHeldError(text + again + call.note))

    def _above_max_hold(self, call: Call, now: int) -> None:
        shorter = call.seconds - 1 - (now - call.since) // SECOND
        if now + call.seconds * SECOND <= call.limit:
            self._core.settle(call, NoExtensionsError(f"the server's MAX_HOLD is {self._max_hold} s now"))
        elif call.extends is None and shorter > 0:  # keep takes what MAX_HOLD still allows
            call.seconds = shorter
            self._core.again([call], now, resent=False)
        else:
            text = "the server refuses an extension, which may have come too late for its MAX_HOLD"
            self._core.settle(call, IndeterminateError(text))

    def _match_refusal(self, id: int, op: int, reason: int, key: bytes, now: int) -> None:
        if op == codec.GRANTED:
            self.abandoned.pop(id, None)
            call = self.acquires.pop(id, None)
        else:
            call = self._take_call(op, id, b"" if op == codec.INSPECTED else key)
        if call is None:
            return
        if call.kind is not Kind.EXTEND or reason not in (codec.CANNOT_STORE, codec.ABOVE_MAX_HOLD):
            refusal = RefusedError(f"the server refuses the request, with reason {reason}")
            if reason == codec.DENIED:
                refusal = DeniedError(f"access to {call.key.decode()!r} is denied for user {self._user!r}")
            if call.resent and call.kind in (Kind.RELEASE, Kind.EXTEND) and call.extends is None:
                self._core.settle(call, IndeterminateError(f"{refusal}; an earlier copy may have been executed"))
            else:
                self._core.settle(call, refusal)
        elif reason == codec.ABOVE_MAX_HOLD:
            self._above_max_hold(call, now)
        else:
            kind = IndeterminateError if call.resent else UnavailableError
            call.error = kind(_CANNOT_STORE)
            if call.extends is None and now + _REPEAT_AFTER < call.retry_until:
                self._core.park(call, now + _REPEAT_AFTER)
            else:
                self._core.settle(call, call.error)

    def _prove(self) -> None:
        if not self.proven:
            self.proven = True
            self._core.proved(self)


def _stray(call: Call, now: int) -> Call:
    """Return what takes the place of an overdue extension, and its reply."""
    stray = Call(Kind.STRAY, call.id, call.key, 0)
    stray.seconds, stray.extends, stray.overdue = call.seconds, call.extends, now + STRAY_LIMIT
    return stray
