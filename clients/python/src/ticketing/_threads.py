"""The client for threads."""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Callable, Iterable
from functools import partial
from types import TracebackType
from typing import TypeVar

from ._clock import clock
from ._errors import ReleaseError, TicketingError
from ._inputs import DEFAULT_WAIT, MAX_LEASE, SECOND, Duration, check_keep, check_token
from ._process import BaseClient
from ._runner import Runner
from ._state import Lease
from ._steps import Terms, acquire
from ._terms import check_keys, check_set, make_terms
from ._ticket import BaseTicket, Tickets, check_hold, learn_max_hold, leave, log, passes

_Result = TypeVar("_Result")


class Client(BaseClient[Runner]):
    """A client for one Ticketing server or cluster, to be shared by all threads of a program.

    It connects when it is first used::

        with Client("127.0.0.1:5225") as client:
            with client.lock("invoice-4711", budget=2) as ticket:
                charge(ticket.token)

    Of several addresses (a cluster) it uses the one that leads. `secret` is the server's. `tls` is True, the
    path of a CA file, or an `ssl.SSLContext`. After a fork, parent and child can both go on using it.
    `name` shows operators who holds a lock; the default is host, program and pid.
    """

    _runner_type = Runner

    def lock(
        self,
        key: str,
        *,
        budget: Duration,
        wait: Duration = DEFAULT_WAIT,
        lease: Duration = 30,
        extend: bool = False,
        keep: Duration = 0,
        slots: int = 0,
        limit: int | None = None,
        shared: bool = False,
        long_wait: Duration | None = None,
    ) -> Lock:
        """Hold a key for the time of a ``with`` block.

        The arguments are those of `acquire`. A thread cannot be interrupted: look at ``ticket.held`` before each step
        that must not happen twice. When the block has run and its release fails, it raises `ReleaseError`.

        With `keep`, work is done once in total although clocks differ: when the block has succeeded, the key stays
        locked until so many seconds after its grant. When the block fails, the key is released at once. The
        default wait is a third of `keep` then, 30 s at most.
        """
        terms = make_terms(budget, wait, lease, extend, keep, slots, limit=limit, shared=shared, long_wait=long_wait)
        return Lock(self, check_keys([key], slots), terms)

    def lock_all(
        self,
        keys: Iterable[str],
        *,
        budget: Duration,
        wait: Duration = DEFAULT_WAIT,
        lease: Duration = 30,
        extend: bool = False,
        keep: Duration = 0,
        long_wait: Duration | None = None,
    ) -> Locks:
        """Hold several keys, all or none. The block gets their tickets: use ``tickets[key]``.

        `wait` and `budget` are for all keys together. The lease of the first key runs while the others are waited for:
        choose a lease that is longer than the wait, or `extend`.
        """
        return Locks(self, check_keys(keys), make_terms(budget, wait, lease, extend, keep, long_wait=long_wait))

    def lock_set(
        self,
        keys: Iterable[str],
        *,
        budget: Duration,
        wait: Duration = DEFAULT_WAIT,
        lease: Duration = 30,
        extend: bool = False,
        keep: Duration = 0,
        long_wait: Duration | None = None,
    ) -> Lock:
        """Hold 1 to 16 keys atomically, with one token and one lease that starts when all are granted."""
        return Lock(self, check_set(keys), make_terms(budget, wait, lease, extend, keep, long_wait=long_wait))

    def acquire_set(
        self,
        keys: Iterable[str],
        *,
        budget: Duration,
        wait: Duration = DEFAULT_WAIT,
        lease: Duration = 30,
        extend: bool = False,
        long_wait: Duration | None = None,
    ) -> Ticket:
        """Like `lock_set`, but return a ticket that must be released."""
        return (self._acquire(check_set(keys), make_terms(budget, wait, lease, extend, long_wait=long_wait)))[0]

    def acquire(
        self,
        key: str,
        *,
        budget: Duration,
        wait: Duration = DEFAULT_WAIT,
        lease: Duration = 30,
        extend: bool = False,
        slots: int = 0,
        limit: int | None = None,
        shared: bool = False,
        long_wait: Duration | None = None,
    ) -> Ticket:
        """Wait for a key, and return a ticket that must be released.

        Times are seconds or timedeltas. `wait` is how long to wait for the key: 0 to 255, 30 by default.
        `lease` is when the server frees the key if it is not released: 1 to 250. `budget` is how much of the lease the
        work needs: a grant with less left is released and not handed out. Wait and lease are rounded up to whole
        seconds.

        With `extend`, the lease is extended until the ticket is released: the work may take as long as the server's
        MAX_HOLD allows. If that is 0, the error is a `NoExtensionsError`, and nothing was locked.

        `limit=n` makes the key a semaphore of n holders, and `shared` takes it as a reader; a plain lock excludes both.
        `long_wait` replaces `wait`, up to 24 h. An older server raises `UnsupportedError` for these, and has only
        `slots=n`: a semaphore of the keys key/1 to key/n.

        An error is a `NotGrantedError`, a `NotExecutedError` or an `IndeterminateError`.
        """
        terms = make_terms(budget, wait, lease, extend, slots=slots, limit=limit, shared=shared, long_wait=long_wait)
        return (self._acquire(check_keys([key], slots), terms))[0]

    def lead(self, key: str, work: Callable[[Ticket], _Result], *, lease: Duration = 30) -> _Result:
        """Run `work` while this program leads: of all that call this with the same key, one does.

        `work` must return when ``ticket.held`` is false, which is up to half a second before another program can lead.
        Then this one is a candidate again. `lead` returns what `work` returns while it leads. The lease is how long
        there may be no leader after one has died. Without the server's MAX_HOLD, it is also how long each lead lasts.
        """
        terms, keys = make_terms(0, 255, lease, extend=True, leads=True), check_keys([key])
        while True:
            try:
                ticket = self._acquire(keys, terms)[0]
            except TicketingError as error:
                if not passes(error):
                    raise
                log.info("not leading %r yet: %s", key, error)
                time.sleep(random.uniform(0.5, 1))
                continue
            try:
                result = work(ticket)
                if ticket.held:
                    return result
            except Exception:
                if ticket.held:
                    raise
            finally:
                with contextlib.suppress(TicketingError):  # the lease ends it
                    ticket.release()

    def _acquire(self, keys: list[bytes], terms: Terms) -> list[Ticket]:
        deadline, max_hold = terms.deadline(clock()), 0
        if terms.extend or terms.keep > MAX_LEASE:
            max_hold = self._ask_max_hold(deadline)
            check_hold(max_hold, terms)
        runner = self._runner
        steps = acquire(runner.core, keys, terms, deadline, max_hold)
        return [Ticket(self, lease) for lease in runner.drive(steps)]

    def release(self, key: str | list[str], token: int) -> None:
        """Release a key or a set by a stored token. Raises `NotHeldError` if it does not hold the key."""
        runner = self._runner
        data = check_set(key if isinstance(key, list) else [key])[0]
        check_token(token)
        runner.release(lambda: runner.core.release(data, token, 0, False, clock()))

    def max_hold(self) -> int:
        """Return for how many seconds in all a key can be held by extending its lease. 0: no lease is extended."""
        return self._ask_max_hold(clock() + 5 * SECOND)

    def _ask_max_hold(self, deadline: int) -> int:
        runner = self._runner
        known, addresses = runner.core.max_hold > 0 and not runner.core.hold_stale, runner.core.addresses
        while not known:
            runner.core.check_open()
            # A server without extensions closes the connection, so the question has its own.
            with contextlib.closing(Runner(self._settings.core(addresses), runner.resolver)) as other:
                call = other.run(partial(other.core.ask_max_hold, deadline, clock()))
            known, addresses = learn_max_hold(runner.core, call, deadline), other.core.addresses
        return runner.core.max_hold

    def close(self) -> None:
        """End the client. Calls that wait end at once. Releases have one second to be answered."""
        for runner in self._own_runners():
            runner.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Ticket(BaseTicket):
    """A grant, from `Client.acquire` or `Client.lock`."""

    def __init__(self, client: Client, lease: Lease) -> None:
        super().__init__(lease)
        self._client = client
        self._runner = client._runner

    def release(self) -> None:
        """Release the key. It is sent for up to 5 s. Calling it again is safe.

        Raises `NotHeldError` if the lease had expired, and `IndeterminateError` if no answer came.
        """
        if self._inherited():
            return
        self._runner.release(lambda: self._next_release(self._runner.core))
        self._warn_if_unconfirmed()

    def keep(self, seconds: Duration) -> None:
        """Leave the key locked until so many seconds after its grant, and then free."""
        seconds = check_keep(seconds)
        if self._inherited():
            return
        try:
            max_hold = self._client.max_hold()
        except BaseException:
            # Else the lease would be extended up to MAX_HOLD.
            self._runner.release_soon(lambda: self._runner.core.forget(self._lease))
            raise
        self._runner.release(lambda: self._keep(self._runner.core, seconds, max_hold))


class _Hold:
    """Holds keys for the time of a block."""

    def __init__(self, client: Client, keys: list[bytes], terms: Terms) -> None:
        self._client = client
        self._keys = keys
        self._terms = terms
        self._tickets: list[Ticket] = []

    def _enter(self) -> list[Ticket]:
        if self._tickets:
            raise RuntimeError("a lock can be entered once: call the client's method again")
        self._tickets = self._client._acquire(self._keys, self._terms)
        return self._tickets

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        names, keeps = b", ".join(self._keys).decode(), self._terms.keep > 0 and error is None
        failure: TicketingError | None = None  # the first one
        for ticket in reversed(self._tickets):
            if ticket.given_back:
                continue
            try:
                if keeps:
                    ticket.keep(self._terms.keep)
                else:
                    ticket.release()
            except TicketingError as failed:
                failure = failure or failed
                if error is not None:
                    log.warning("the release of %s failed: %s", names, failed)
            except BaseException:  # KeyboardInterrupt
                ticket._runner.release_soon(partial(leave, ticket._runner.core, self._tickets, keeps))
                raise
        if failure is not None and error is None:
            raise ReleaseError(f"the block has run, and the release of {names} failed: {failure}") from failure


class Lock(_Hold):
    """What `Client.lock` returns."""

    def __enter__(self) -> Ticket:
        return self._enter()[0]


class Locks(_Hold):
    """What `Client.lock_all` returns."""

    def __enter__(self) -> Tickets[Ticket]:
        return Tickets(self._enter())
