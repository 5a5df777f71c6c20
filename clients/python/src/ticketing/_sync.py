"""Locks for threads, and for the greenlets of gevent and eventlet."""

from __future__ import annotations

import contextlib
import importlib
import select
import socket
import threading
from collections.abc import Callable
from types import ModuleType


class Runtime:
    """The primitives that block one caller and let the others run."""

    def __init__(self) -> None:
        self.ident: Callable[[], int] = threading.get_ident
        self.lock: Callable[[], threading.Lock] = threading.Lock
        self.select: ModuleType = select
        if socket.socket.__module__.startswith("gevent"):  # threading and select may be left unpatched
            thread = importlib.import_module("gevent.thread")
            self.ident, self.lock = thread.get_ident, thread.allocate_lock
            self.select = importlib.import_module("gevent.select")


class Waiter:
    """Wakes a thread that waits for a call: the call is settled, or the thread is to read."""

    __slots__ = ("_lock", "signalled")

    def __init__(self, runtime: Runtime) -> None:
        self._lock = runtime.lock()
        self._lock.acquire()
        self.signalled = False

    def signal(self) -> None:
        if not self.signalled:
            self.signalled = True
            self._lock.release()

    def wait(self) -> None:
        while not self.signalled:
            self._lock.acquire(timeout=1)  # without a timeout, gevent takes a wait for a real thread for a deadlock


class Mutex:
    """A lock. The thread that leaves it sends what was queued under it, and begins the releases that came meanwhile."""

    def __init__(self, runtime: Runtime, send: Callable[[], None], begin_releases: Callable[[], None]) -> None:
        self.lock = threading.RLock()  # only the thread that has it can release it
        self.threads: set[int] = set()  # those that wait for it, have it, or send
        self._ident = runtime.ident
        self._send = send
        self._begin_releases = begin_releases

    def __enter__(self) -> None:
        try:
            self.threads.add(self._ident())
            self.lock.acquire()
        except BaseException:  # KeyboardInterrupt, perhaps when this thread has just got the lock
            with contextlib.suppress(RuntimeError):
                self.lock.release()
            self.threads.discard(self._ident())
            raise

    def __exit__(self, *_: object) -> None:
        try:
            self.lock.release()
            self._send()
        finally:
            self.threads.discard(self._ident())
        self._begin_releases()
