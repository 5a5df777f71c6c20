"""Connects the core to sockets and threads.

There is no thread in the background. One of the threads that wait reads for all of them, and when it has its own
answer, another one takes over. So a single caller sends and receives by itself, which is the fastest way, and any
number of callers share a connection. Only when something is left to be done that no caller waits for, such as the
release of a late grant, a thread is started for it. It ends a second after that is done.

A signal handler can raise anywhere in here. Inside the mutex, `_recover` rebuilds the shared state. Then `_resume`
gives up the roles of the interrupted thread.

A handler can also sleep or wait for a thread. Handlers run on the main thread, so nobody may depend on that one. While
the program has a handler, and other threads or other tickets depend on the client, it takes neither the mutex nor a
role: `_delegate` has another thread begin its calls. If it was reading when the first thread came, that one takes the
role away.
"""

from __future__ import annotations

import _thread
import contextlib
import os
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from ._clock import clock
from ._core import Core
from ._errors import TicketingError
from ._inputs import SECOND
from ._link import Link
from ._net import Resolver, set_socket_options
from ._process import BaseRunner
from ._sockets import Connection, connect, poll, refresh_secret
from ._state import CLOSE_TIMEOUT, NEVER, Call, Lease
from ._steps import Steps
from ._sync import Dependents, Mutex, Runtime, Waiter

_Begun = TypeVar("_Begun", Call, "Call | None")

_HELPER_INTERVAL = 0.05  # seconds; a first renewal can be that late, of the two thirds of a lease that it has


class Runner(BaseRunner):
    def __init__(self, core: Core, resolver: Resolver) -> None:
        super().__init__(core, resolver)
        self._runtime = runtime = Runtime()
        self.ident = runtime.ident
        self._main = runtime.main
        self._dependents = Dependents()  # threads other than the main one
        self._cannot_start_threads = False  # the main thread makes a call itself, because no other can be started
        self._exiting = False  # see _take_over
        self._sender = 0  # the thread that sends; 0: none
        self._callers: set[int] = set()  # threads that acquire or release
        self._deferred: deque[Callable[[], object]] = deque()  # to begin when the mutex is free
        self._mutex = Mutex(runtime, self._send, self._run_deferred, self._recover)  # guards the core and all below
        self._unsent: dict[Link, Connection] = {}  # there is something to send
        self._reader = 0  # the thread that reads; 0: none
        self._waiting: dict[Waiter, Call] = {}  # other threads
        self._helper: Waiter | None = None  # wakes the thread that reads when no caller does
        self._helper_exit_at = 0  # that thread ends afterwards, unless it is needed
        self._wake_at = NEVER  # the reader looks at the core then
        self._read_at = 0  # the last time
        self._connections: dict[Link, Connection] = {}
        self._wakers: list[socket.socket] = []  # the reader's end and the other one; made for the first link
        self._to_close: list[socket.socket] = []  # to close when the reader does not poll them

    def drive(self, steps: Steps[object]) -> None:
        """Run the steps of an acquire."""
        me = self.ident()
        call: Call | None = None

        def step() -> Call:
            nonlocal call
            call = next(steps)
            return call

        def stop() -> None:
            steps.close()
            if call is not None:  # the exception may have come between two steps
                self.core.abandon(call, clock())

        try:
            self._callers.add(me)
            while True:
                self.run(step)
        except StopIteration:
            pass
        except TicketingError:
            raise
        except BaseException:
            self.defer(stop)
            raise
        finally:
            self._callers.discard(me)

    def release(self, begin: Callable[[], Call | None], own: Lease | None = None) -> None:
        """Run a release or a keep. `own` is the lease that it ends."""
        me = self.ident()
        if me in self._callers or me in self._mutex.threads or me == self._reader:
            # The garbage collector can end a block on a thread that is inside this client. To wait would be a deadlock.
            self.defer(begin)
            return
        try:
            self._callers.add(me)
            call = self.run(begin, own)
        finally:
            self._callers.discard(me)
        if call is not None and call.error is not None:
            raise call.error

    def defer(self, action: Callable[[], object]) -> None:
        """Run something under the mutex: now, or when this thread leaves it. If interrupted, it is run again."""
        me = self.ident()
        inside = me in self._mutex.threads
        if me == self._main and self._update_main_exclusion():
            self._post(action)
            return
        try:
            self._deferred.append(action)
            self._run_deferred()
        except BaseException:
            if not inside:
                self._clean_up_after_interrupt()
            raise

    def _update_main_exclusion(self, own: Lease | None = None) -> bool:
        if sys.is_finalizing():
            self._handle_interpreter_exit()
            return False
        return self._dependents.update_main_exclusion(
            not self._cannot_start_threads and self.core.tracks_other_leases(own)
        )

    def _handle_interpreter_exit(self) -> None:
        """The exiting interpreter ends a generator's block. Other threads have stopped for good, and none can start."""
        if self._exiting:
            return
        self._exiting, self._reader, self._sender = True, 0, 0
        self._dependents.clear()
        self._waiting.clear()
        self._callers &= {self._main}
        self._mutex.lock = threading.RLock()  # _poll takes it without entering the mutex
        if self._mutex.threads:  # one has stopped inside
            self._mutex.threads.clear()
            self._recover()

    def _post(self, action: Callable[[], object]) -> None:
        """Have another thread run something under the mutex."""
        try:
            self._deferred.append(action)
            self._wake_for_deferred()
        except BaseException:
            self._wake_for_deferred()
            raise

    def _wake_for_deferred(self) -> None:
        if self._reader not in (0, self._main):
            self._wake()  # it takes the mutex at least once more
            return
        if helper := self._helper:
            helper.signal()  # and so does this one, even if it is about to end
            return
        try:
            _thread.start_new_thread(self._run_deferred, ())  # a Thread would take locks that others need
        except RuntimeError:  # the interpreter is exiting
            self._dependents.clear()
            self._run_deferred()

    def _run_deferred(self) -> None:
        if self._deferred and self.ident() not in self._mutex.threads:
            with self._mutex:
                while self._deferred:
                    with contextlib.suppress(TicketingError):  # the client was closed
                        self._deferred[0]()
                    self._deferred.popleft()
                self._turn_and_ensure_reader()

    def _recover(self) -> None:
        self.core.recover(clock())
        self._helper = None  # its start may have been interrupted
        for link in self._connections:
            link.closed = True
            self.core.changed.append(link)
        for waiter in self._waiting:
            waiter.signal()
        self._wake()

    def _clean_up_after_interrupt(self) -> None:
        me = self.ident()
        self._mutex.reset()
        with self._mutex:
            if self._sender == me:
                self._sender = 0
                for connection in self._connections.values():
                    connection.sending = False
                self._recover()
            if self._reader == me:
                self._reader = 0
            self._waiting = {waiter: call for waiter, call in self._waiting.items() if waiter.thread != me}
            self._turn_and_ensure_reader()

    def close(self) -> None:
        try:
            self._close()
        except BaseException:
            self._clean_up_after_interrupt()
            raise

    def _close(self) -> None:
        limit, me = clock() + CLOSE_TIMEOUT, self.ident()
        if me == self._main:
            self._update_main_exclusion()  # decides whether it may read
        elif not self._enter_to_close():
            return
        interrupts = self._reader == me  # this is a signal handler, and the reader goes on after it
        with self._mutex:
            if self.core.closed and not self._wakers:  # it was closed before
                return
            self.core.close(clock())
            self._turn()
            self._wake()  # the call of the reader may have ended
            if self._reader == self._main != me:
                self._maybe_preempt_main()
        while clock() < limit:
            with self._mutex:
                callers, busy = self._callers - {me} or self.core.holdings.others_work(me), self.core.busy
                reads = busy and self._reader in (0, me) and (interrupts or self._may_read(me))
                if reads:
                    self._reader = me
            if reads:
                self._read(lambda: not self.core.busy or clock() >= limit, limit)
            elif busy or callers:  # other threads have yet to release
                time.sleep(0.005)
            else:
                break
        with self._mutex:
            self.core.abort(clock())
            self._turn()
            self._wake()
            if self._helper is not None:
                self._helper.signal()
        if interrupts:
            return
        while self._reader:  # all calls are settled, so it is about to leave
            time.sleep(0.001)
        with self._mutex:
            _close_all(self._wakers)

    def _enter_to_close(self) -> bool:
        """A handler that waits for this thread may have interrupted the main one inside the mutex. Then that closes."""
        self._dependents.register_thread()
        while not self._mutex.lock.acquire(timeout=CLOSE_TIMEOUT / SECOND):
            if self._main in self._mutex.threads and self._dependents.main_excluded:
                self._deferred.append(self._close_at_once)
                if self._main in self._mutex.threads:  # so it has yet to run what is deferred
                    return False
        self._mutex.lock.release()
        return True

    def _close_at_once(self) -> None:
        self.core.close(clock())
        self.core.abort(clock())
        self._wake()

    # Waiting and reading

    def run(self, begin: Callable[[], _Begun], own: Lease | None = None) -> _Begun:
        """Begin a call, and return it when it is settled."""
        if self.ident() != self._main:
            self._dependents.register_thread()
        elif self._update_main_exclusion(own):
            return self._delegate(begin)
        try:
            with self._mutex:
                self._read_idle_sockets()
                try:
                    call = begin()
                except (StopIteration, TicketingError):  # the steps are done
                    if self.core.needs_advance or self.core.tracks_leases:
                        self._turn_and_ensure_reader()
                    raise
                self._turn()
                if call is None or call.completed:
                    self._ensure_reader()
                    return call
                waiter = self._become_reader_or_waiter(call)
            while waiter is not None:
                waiter.wait()
                if waiter.thread == self._main and self._dependents.main_excluded:
                    self._post(partial(self._remove_waiter, waiter))
                    break
                with self._mutex:
                    self._remove_waiter(waiter)
                    if call.completed:
                        self._ensure_reader()
                        return call
                    waiter = self._become_reader_or_waiter(call)
            else:
                self._read(lambda: call.completed)
        except (StopIteration, TicketingError):
            raise
        except BaseException:  # KeyboardInterrupt
            self._clean_up_after_interrupt()
            raise
        return call if call.completed else self._delegate(lambda: call)

    def _remove_waiter(self, waiter: Waiter) -> None:
        self._waiting.pop(waiter, None)

    def _read_idle_sockets(self) -> None:
        """A server may have closed its connection while nobody read."""
        if self._connections and not self._reader and clock() > self._read_at + SECOND // 1000:
            self._handle([connection.socket.fileno() for connection in self._connections.values()])

    def _delegate(self, begin: Callable[[], _Begun]) -> _Begun:
        """The same as run, for the main thread beside others."""
        waiter = Waiter(self._runtime)
        calls: list[_Begun] = []
        errors: list[Exception] = []

        def begin_there() -> None:
            if self.ident() == self._main:  # no thread could be started, so none could read the reply either
                waiter.signal()
                return
            self._read_idle_sockets()
            try:
                calls.append(call := begin())
            except Exception as error:
                errors.append(error)
                call = None
            if call is None or call.completed:
                waiter.signal()
            else:
                _notify(call, waiter)

        self._post(begin_there)
        waiter.wait()
        if errors:
            raise errors.pop()
        if calls:
            return calls[0]
        try:
            self._cannot_start_threads = True
            return self.run(begin)
        finally:
            self._cannot_start_threads = False

    def _become_reader_or_waiter(self, call: Call) -> Waiter | None:
        """Make this thread the reader, or return what it is to wait for."""
        me = self.ident()
        if self._reader == self._main:
            self._maybe_preempt_main()
        if not self._reader and self._may_read(me):
            self._reader = me
            return None
        waiter = Waiter(self._runtime)
        self._waiting[waiter] = call
        _notify(call, waiter)
        self._ensure_reader()
        return waiter

    def _may_read(self, thread: int) -> bool:
        return thread != self._main or self._exiting or not (self._dependents.main_excluded or self.core.tracks_leases)

    def _maybe_preempt_main(self) -> None:
        """Take the reader's role from the main thread if other threads have come."""
        if self._dependents.main_excluded:
            self._reader = 0
            with contextlib.suppress(OSError, IndexError):  # the client was closed
                self._wakers[0].send(b"!")  # only the main thread polls the other end

    def _read(self, done: Callable[[], bool], limit: int = NEVER) -> None:
        """Read for all callers until done. It is asked at the limit at the latest."""
        me = self.ident()
        while True:
            # The clock of poll may stop while the machine is suspended.
            ready = self._poll(min(max(0, min(self._wake_at, limit) - clock()) / SECOND, 1))
            if self._reader != me:  # it was relieved
                return
            self._read_at = clock()
            with self._mutex:
                if self.pid != os.getpid():  # a greenlet survives a fork
                    self.drop_inherited_sockets()
                    self.core.close(clock())
                    self.core.abort(clock())
                if self._to_close:
                    _close_all(self._to_close)
                self._handle(ready)
                self._turn()
                if done():
                    if self._reader == me:
                        self._reader = 0
                        if self._to_close:
                            _close_all(self._to_close)
                    self._ensure_reader()
                    return

    def _poll(self, seconds: float) -> list[int]:
        with self._mutex.lock:
            reads, writes = [], []
            for waker in self._wakers if self.ident() == self._main else self._wakers[:1]:
                reads.append(waker.fileno())
            for connection in self._connections.values():
                reads.append(connection.socket.fileno())
                if connection.blocked:
                    writes.append(reads[-1])
        return [] if self.pid != os.getpid() else poll(self._runtime.select, reads, writes, seconds)

    def _ensure_reader(self) -> None:
        """If something is in flight and no thread reads, have one do it."""
        if self._reader == self._main:
            self._maybe_preempt_main()
        if self._reader or self._exiting or not ((busy := self.core.busy) or self.core.has_background_work):
            return
        woken = False
        for waiter in self._waiting:
            if not self._may_read(waiter.thread):
                continue
            if not waiter.signalled:
                waiter.signal()
                return
            woken = True
        if woken:
            return
        if self._helper is None:
            self._helper = Waiter(self._runtime)
            threading.Thread(target=self._run_helper, args=(self._helper,), name="ticketing", daemon=True).start()
        self._helper_exit_at = clock() + SECOND
        if busy or self._waiting:  # leases can wait until it looks by itself
            self._helper.signal()

    def _run_helper(self, waiter: Waiter) -> None:
        """Read when asked, or when a job has outlasted a nap. To wake it for each short job would double its cost."""
        while True:
            waiter.wait_for(_HELPER_INTERVAL)
            with self._mutex:
                if self._helper is not waiter:
                    return
                needed = self.core.busy or self.core.has_background_work
                if self.core.closed or (not needed and clock() > self._helper_exit_at):
                    self._helper = None
                    return
                if waiter.signalled:
                    waiter = self._helper = Waiter(self._runtime)
            if needed:
                self._read_in_background()

    def _read_in_background(self) -> None:
        """Read as long as something has to be done for which no caller waits."""
        with self._mutex:
            if self._reader or self.core.closed or not (self.core.busy or self.core.has_background_work):
                return
            self._reader = self.ident()
        try:
            self._read(lambda: not self.core.has_background_work and (not self.core.busy or self._has_successor()))
        except BaseException:  # a greenlet can be killed
            self._helper = None
            self._clean_up_after_interrupt()
            raise

    def _has_successor(self) -> bool:
        return any(self._may_read(waiter.thread) for waiter in self._waiting)

    # Events of the core. The mutex is held.

    def _turn(self) -> None:
        """Let the core go on, and carry out what it wants."""
        core = self.core
        core.advance(clock())
        while core.changed:
            self._apply(core.changed.pop())
        if core.completed:
            for call in core.completed:
                if isinstance(call.waiter, list):
                    for waiter in call.waiter:
                        waiter.signal()
            core.completed.clear()
        if core.next_tick_at < self._wake_at and self._reader and self._reader != self.ident():
            self._wake()
        self._wake_at = core.next_tick_at

    def _turn_and_ensure_reader(self) -> None:
        """The same when this thread will not wait for the outcome."""
        self._turn()
        self._ensure_reader()

    def _wake(self) -> None:
        """Have the reader look at the core."""
        with contextlib.suppress(OSError, IndexError):  # the client was closed, or never used
            self._wakers[1].send(b"!")

    def _apply(self, link: Link) -> None:
        connection = self._connections.get(link)
        if connection is None:
            if self._exiting and not link.closed:  # connecting needs a thread, so the leases must expire
                self.core.abort(clock())
            elif link.transport is None and not link.closed:
                if not self._wakers:
                    wakers = [self.track_socket(sock) for sock in socket.socketpair()]
                    for sock in wakers:
                        sock.setblocking(False)
                    self._wakers = wakers
                link.transport = threading.Thread(
                    target=self._dial, args=(link,), name="ticketing-connect", daemon=True
                )
                link.transport.start()
        elif link.closed:
            del self._connections[link]
            self._unsent.pop(link, None)
            connection.closed = True
            if not connection.sending:
                self._discard(connection.socket)
        else:
            connection.unsent += link.take_output()
            if not connection.blocked:
                self._unsent[link] = connection

    def _discard(self, sock: socket.socket) -> None:
        if self._reader:
            self._to_close.append(sock)
            self._wake()
        else:
            sock.close()

    def _handle(self, ready: list[int]) -> None:
        """Take what has arrived."""
        for waker in self._wakers:
            if waker.fileno() in ready:
                with contextlib.suppress(BlockingIOError):
                    waker.recv(4096)
        for link, connection in self._connections.items():
            if connection.socket.fileno() not in ready:
                continue
            if connection.blocked:
                connection.blocked = False
                self._unsent[link] = connection
            try:
                data = connection.socket.recv(65536)
            except BlockingIOError:
                continue
            except OSError as error:
                if error.errno is None:  # a signal handler has raised TimeoutError
                    raise
                link.handle_closed(error, clock())
                continue
            if data:
                link.handle_data(data, clock())
            else:
                link.handle_closed(None, clock())

    def _send(self) -> None:
        """Send what is queued, without the mutex. What other threads queue meanwhile leaves in one packet."""
        while self._unsent and not self._sender:
            with self._mutex.lock:
                if self._sender or not self._unsent:
                    return
                self._sender = self.ident()
                link, connection = self._unsent.popitem()
                connection.sending = True
            try:
                sent, full = connection.send()
            except BaseException:  # KeyboardInterrupt: what may have left must not leave twice
                with self._mutex.lock:
                    connection.sending, connection.unsent = False, b""
                    self.core.handle_interrupted_send(link, clock())
                    self._sent(link, connection, False)
                    self._sender = 0
                raise
            with self._mutex.lock:
                connection.sending = False
                connection.unsent = connection.unsent[sent:]
                self._sent(link, connection, full)
                self._sender = 0

    def _sent(self, link: Link, connection: Connection, full: bool) -> None:
        """Go on with a connection after a send."""
        if connection.closed:
            self._discard(connection.socket)
        elif full:
            connection.blocked = True
            self._wake()
        elif link.half_close and not connection.unsent:
            link.half_close = False
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_WR)

    def _dial(self, link: Link) -> None:
        """Connect, on a thread of its own: looking up a name can take long."""
        core, error, sock = self.core, None, None
        try:
            refresh_secret(core.secrets)
            sock = connect(link, self.resolver)
            sock.setblocking(False)
            set_socket_options(sock)
        except OSError as failed:
            error = failed
        with self._mutex:
            if core.closed or link.closed or self.pid != os.getpid():
                if sock is not None:
                    sock.close()
                return
            if error is not None or sock is None:
                link.handle_closed(error, clock())
            else:
                self._connections[link] = Connection(self.track_socket(sock))
                link.handle_connected(clock())
            self._turn_and_ensure_reader()
            if self._reader:
                self._wake()


def _notify(call: Call, waiter: Waiter) -> None:
    """Have the waiter signalled when the call is settled."""
    if isinstance(call.waiter, list):
        call.waiter.append(waiter)
    else:
        call.waiter = [waiter]


def _close_all(sockets: list[socket.socket]) -> None:
    while sockets:
        sockets.pop().close()
