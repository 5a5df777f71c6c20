"""Connects the core to sockets and threads.

There is no thread in the background. One of the threads that wait reads for all of them, and when it has its own
answer, another one takes over. So a single caller sends and receives by itself, which is the fastest way, and any
number of callers share a connection. Only when something is left to be done that no caller waits for, such as the
release of a late grant, a thread is started for it. It ends when that is done.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import TypeVar

from ._clock import clock
from ._core import Core
from ._errors import TicketingError
from ._inputs import SECOND
from ._link import Link
from ._net import Resolver, tune
from ._process import BaseRunner
from ._sockets import Connection, connect, poll
from ._state import NEVER, Call, Lease
from ._steps import Steps
from ._sync import Mutex, Runtime, Waiter

_Begun = TypeVar("_Begun", Call, "Call | None")


class Runner(BaseRunner):
    def __init__(self, core: Core, resolver: Resolver) -> None:
        super().__init__(core, resolver)
        self._runtime = runtime = Runtime()
        self._ident = runtime.ident
        self._sending = threading.Lock()  # one thread sends
        self._callers: set[int] = set()  # threads that acquire or release
        self._releases: deque[Callable[[], object]] = deque()  # to begin when the mutex is free
        self._mutex = Mutex(runtime, self._send, self._begin_releases)  # guards the core and everything below
        self._unsent: dict[Link, Connection] = {}  # there is something to send
        self._reader = 0  # the thread that reads; 0: none
        self._waiting: dict[Waiter, Call] = {}  # other threads
        self._wake_at = NEVER  # the reader looks at the core then
        self._read_at = 0  # the last time
        self._connections: dict[Link, Connection] = {}
        self._wakers: list[socket.socket] = []  # the reader's end and the other one; made for the first link
        self._ended: list[socket.socket] = []  # to close when the reader does not poll them

    def drive(self, steps: Steps[list[Lease]]) -> list[Lease]:
        """Run the steps of an acquire."""
        try:
            self._callers.add(self._ident())
            while True:
                self.run(lambda: next(steps))
        except StopIteration as done:
            return list(done.value)
        except BaseException:
            with self._mutex:
                steps.close()
                self._turn_alone()
            raise
        finally:
            self._callers.discard(self._ident())

    def release(self, begin: Callable[[], Call | None]) -> None:
        me = self._ident()
        if me in self._callers or me in self._mutex.threads or me == self._reader:
            # The garbage collector can end a block on a thread that is inside this client. To wait would be a deadlock.
            self.release_soon(begin)
            return
        try:
            self._callers.add(me)
            call = self.run(begin)
        finally:
            self._callers.discard(me)
        if call is not None and call.error is not None:
            raise call.error

    def release_soon(self, begin: Callable[[], object]) -> None:
        """Begin a release without waiting for it. If this thread has the mutex, it begins when the thread leaves it."""
        self._releases.append(begin)
        self._begin_releases()

    def _begin_releases(self) -> None:
        if self._releases and self._ident() not in self._mutex.threads:
            with self._mutex:
                while self._releases:
                    with contextlib.suppress(TicketingError):  # the client was closed
                        self._releases.popleft()()
                self._turn_alone()

    def close(self) -> None:
        limit, me = clock() + SECOND, self._ident()
        interrupts = self._reader == me  # this is a signal handler, and the reader goes on after it
        with self._mutex:
            if self.core.closed and not self._wakers:  # it was closed before
                return
            self.core.close(clock())
            self._turn()
        while clock() < limit:
            with self._mutex:
                callers, busy = self._callers - {me}, self.core.busy
                reads = busy and self._reader in (0, me)
                if reads:
                    self._reader = me
            if reads:
                self._read(lambda: not self.core.busy or clock() >= limit, limit)
            elif busy or callers:  # a call for several keys has yet to release those that it has
                time.sleep(0.005)
            else:
                break
        with self._mutex:
            self.core.abort(clock())
            self._turn()
            self._wake()
        if interrupts:
            return
        while self._reader:  # all calls are settled, so it is about to leave
            time.sleep(0.001)
        with self._mutex:
            _close_all(self._wakers)

    # Waiting and reading

    def run(self, begin: Callable[[], _Begun]) -> _Begun:
        """Begin a call, and return it when it is settled."""
        waiter = None
        try:
            with self._mutex:
                if self._connections and not self._reader and clock() > self._read_at + SECOND // 1000:
                    # A server may have closed its connection since then.
                    self._handle([connection.socket.fileno() for connection in self._connections.values()])
                try:
                    call = begin()
                except BaseException:  # StopIteration too: the steps are done
                    if self.core.wants_turn:
                        self._turn_alone()
                    raise
                self._turn()
                if call is None or call.settled:
                    self._hand_over()
                    return call
                waiter = self._enlist(call)
            while waiter is not None:
                waiter.wait()
                with self._mutex:
                    del self._waiting[waiter]
                    if call.settled:
                        self._hand_over()
                        return call
                    waiter = self._enlist(call)
            self._read(lambda: call.settled)
        except StopIteration:
            raise
        except BaseException:  # KeyboardInterrupt
            with self._mutex:
                if self._reader == self._ident():
                    self._reader = 0
                if waiter is not None:
                    self._waiting.pop(waiter, None)
                self._turn_alone()
            raise
        return call

    def _enlist(self, call: Call) -> Waiter | None:
        """Make this thread the reader, or return what it is to wait for."""
        if not self._reader:
            self._reader = self._ident()
            return None
        waiter = Waiter(self._runtime)
        self._waiting[waiter] = call
        waiters = call.waiter
        if isinstance(waiters, list):
            waiters.append(waiter)
        else:
            call.waiter = [waiter]
        return waiter

    def _read(self, done: Callable[[], bool], limit: int = NEVER) -> None:
        """Read for all callers until done. It is asked at the limit at the latest."""
        me = self._ident()
        try:
            while True:
                # The clock of poll may stop while the machine is suspended.
                ready = self._poll(min(max(0, min(self._wake_at, limit) - clock()) / SECOND, 1))
                self._read_at = clock()
                with self._mutex:
                    if self.pid != os.getpid():  # a greenlet survives a fork
                        self.disown()
                        self.core.close(clock())
                        self.core.abort(clock())
                    _close_all(self._ended)
                    self._handle(ready)
                    self._turn()
                    if done():
                        return
        finally:
            with self._mutex:
                if self._reader == me:
                    self._reader = 0
                    _close_all(self._ended)
                self._hand_over()

    def _poll(self, seconds: float) -> list[int]:
        with self._mutex.lock:
            connections = list(self._connections.values())
            sockets = self._wakers[:1] + [connection.socket for connection in connections]
            writes = [connection.socket.fileno() for connection in connections if connection.blocked]
            reads = [sock.fileno() for sock in sockets]
        return [] if self.pid != os.getpid() else poll(self._runtime.select, reads, writes, seconds)

    def _hand_over(self) -> None:
        """If something is in flight and no thread reads, have one do it."""
        if self._reader or not (self.core.busy or self.core.unattended):
            return
        for waiter in self._waiting:
            if not waiter.signalled:
                waiter.signal()
                return
        if not self._waiting:
            threading.Thread(target=self._read_alone, name="ticketing", daemon=True).start()

    def _read_alone(self) -> None:
        """Read as long as something has to be done for which no caller waits."""
        with self._mutex:
            if self._reader or self.core.closed:
                return
            self._reader = self._ident()
        self._read(lambda: not self.core.unattended and (not self.core.busy or bool(self._waiting)))

    # Events of the core. The mutex is held.

    def _turn(self) -> None:
        """Let the core go on, and carry out what it wants."""
        core = self.core
        core.advance(clock())
        while core.changed:
            self._apply(core.changed.pop())
        if core.settled:
            for call in core.settled:
                if isinstance(call.waiter, list):
                    for waiter in call.waiter:
                        waiter.signal()
            core.settled.clear()
        if core.next < self._wake_at and self._reader and self._reader != self._ident():
            self._wake()
        self._wake_at = core.next

    def _turn_alone(self) -> None:
        """The same when this thread will not wait for the outcome."""
        self._turn()
        self._hand_over()

    def _wake(self) -> None:
        """Have the reader look at the core."""
        with contextlib.suppress(OSError, IndexError):  # the client was closed, or never used
            self._wakers[1].send(b"!")

    def _apply(self, link: Link) -> None:
        connection = self._connections.get(link)
        if connection is None:
            if link.transport is None and not link.ended:
                if not self._wakers:
                    self._wakers = [self.own(sock) for sock in socket.socketpair()]
                    for sock in self._wakers:
                        sock.setblocking(False)
                link.transport = threading.Thread(
                    target=self._dial, args=(link,), name="ticketing-connect", daemon=True
                )
                link.transport.start()
        elif link.ended:
            del self._connections[link]
            self._unsent.pop(link, None)
            connection.ended = True
            if not connection.sending:
                self._discard(connection.socket)
        else:
            connection.unsent += link.take()
            if not connection.blocked:
                self._unsent[link] = connection

    def _discard(self, sock: socket.socket) -> None:
        if self._reader:
            self._ended.append(sock)
            self._wake()
        else:
            sock.close()

    def _handle(self, ready: list[int]) -> None:
        """Take what has arrived."""
        if self._wakers and self._wakers[0].fileno() in ready:
            with contextlib.suppress(BlockingIOError):
                self._wakers[0].recv(4096)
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
                link.lost(error, clock())
                continue
            if data:
                link.received(data, clock())
            else:
                link.lost(None, clock())

    def _send(self) -> None:
        """Send what is queued, without the mutex. What other threads queue meanwhile leaves in one packet."""
        while self._unsent and self._sending.acquire(blocking=False):
            try:
                with self._mutex.lock:
                    if not self._unsent:
                        continue
                    link, connection = self._unsent.popitem()
                    connection.sending = True
                try:
                    sent, full = connection.send()
                    with self._mutex.lock:
                        connection.sending = False
                        connection.unsent = connection.unsent[sent:]
                        self._sent(link, connection, full)
                except BaseException:  # KeyboardInterrupt: what may have left must not leave twice
                    with self._mutex.lock:
                        connection.sending, connection.unsent = False, b""
                        self.core.interrupted(link, clock())
                        self._sent(link, connection, False)
                    raise
            finally:
                self._sending.release()

    def _sent(self, link: Link, connection: Connection, full: bool) -> None:
        """Go on with a connection after a send."""
        if connection.ended:
            self._discard(connection.socket)
        elif full:
            connection.blocked = True
            self._wake()
        elif link.shut and not connection.unsent:
            link.shut = False
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_WR)

    def _dial(self, link: Link) -> None:
        """Connect, on a thread of its own: looking up a name can take long."""
        core, error, sock = self.core, None, None
        try:
            sock = connect(link, self.resolver)
            sock.setblocking(False)
            tune(sock)
        except OSError as failed:
            error = failed
        with self._mutex:
            if core.closed or link.ended or self.pid != os.getpid():
                if sock is not None:
                    sock.close()
                return
            if error is not None or sock is None:
                link.lost(error, clock())
            else:
                self._connections[link] = Connection(self.own(sock))
                link.begin(clock())
            self._turn_alone()
            if self._reader:
                self._wake()


def _close_all(sockets: list[socket.socket]) -> None:
    while sockets:
        sockets.pop().close()
