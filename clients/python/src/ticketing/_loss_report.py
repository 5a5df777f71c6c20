"""One report of a lost lock in the threaded client (docs/reference/client-rules.md §9.1).

A report has two steps: it *warns* in the log, and it *tells* the work, by calling the program's `on_lost`. A log
handler and `on_lost` may both block, so a report has a thread of its own, and never runs on one that renews leases.
_reports.py starts that thread, and steps in if it cannot start.

The warning should come first, because `on_lost` may exit the process. But a blocked log handler must not leave the work
running without its lock. So the report's thread first starts a *backup* thread, which tells if the warning takes too
long. If the backup cannot start, the report's thread tells first, and warns afterwards.
"""

import os
import threading
from collections.abc import Callable
from contextvars import copy_context
from functools import partial

from ._clock import clock
from ._inputs import SECOND
from ._log import MAX_LOG_WAIT
from ._spawn import try_start_thread
from ._state import Lease

_THREAD_NAME = "ticketing-lost"
_MIN_LOG_WAIT = SECOND // 20  # half of the shortest time that work has to stop


class LossReport:
    """The two steps of one report, and the threads that run them."""

    def __init__(
        self,
        lease: Lease,
        tell: Callable[[], object] | None,
        warn: Callable[[], None] | None,
        due_at: int,
        client_pid: int,
    ) -> None:
        self.lease = lease
        self.due_at = due_at  # neither step runs before this time
        self._tell = tell  # None if the program has no on_lost
        self._warn = warn  # None if the loss is logged elsewhere
        self._client_pid = client_pid  # the process that created the client
        # Threads are started in this context, because error trackers attribute a thread's error to the context that
        # has started it. Each start needs a copy, because only one thread at a time can enter a context.
        self._context = copy_context()
        self._about_to_tell = threading.Event()  # a thread sets it, so that one that still waits can exit

    @property
    def has_warning(self) -> bool:
        return self._warn is not None

    def try_start(self) -> bool:
        """Return whether the report's thread has started."""
        return self._context.copy().run(try_start_thread, _THREAD_NAME, self._run)

    def claim_tell(self) -> Callable[[], object] | None:
        """Return `tell` to the first thread that asks, of all reports of this lease. That thread must call it."""
        if self._is_in_forked_child:
            return None
        return self._tell if self.lease.claim_report() else None

    # The report's thread

    def _run(self) -> None:
        if not self._wait_until(self.due_at):
            return
        if self._warn is None or self._tell is None:  # a lone step needs no backup, and the absent one does nothing
            self._warn_then_tell()
            return
        has_backup = self._try_start_backup()  # from this thread, so that other reports do not wait for it
        if has_backup:
            self._warn_then_tell()
        else:
            self._tell_then_warn()

    def _warn_then_tell(self) -> None:
        self._maybe_warn()
        self._about_to_tell.set()
        self._maybe_tell()

    def _tell_then_warn(self) -> None:
        try:
            self._maybe_tell()
        finally:
            self._maybe_warn()

    # The backup thread

    def _try_start_backup(self) -> bool:
        try:
            log_wait = min(max(self.lease.expiry_margin // 2, _MIN_LOG_WAIT), MAX_LOG_WAIT)
            run = partial(self._run_backup, tell_at=clock() + log_wait)
            return self._context.copy().run(try_start_thread, _THREAD_NAME, run)
        except Exception:  # the report's thread must go on even if no memory is left
            return False

    def _run_backup(self, tell_at: int) -> None:
        if not self._wait_until(tell_at):
            return
        self._about_to_tell.set()
        self._maybe_tell()

    # What both threads use

    def _wait_until(self, time: int) -> bool:
        """Return True at `time`, or False earlier if another thread is about to tell."""
        while (left := time - clock()) > 0:
            # Wait for at most 1 s, because the event's clock may stop while the machine is suspended.
            if self._about_to_tell.wait(min(left / SECOND, 1)):
                return False
        return True

    def _maybe_warn(self) -> None:
        if self._warn is not None and not self._is_in_forked_child:
            self._warn()

    def _maybe_tell(self) -> None:
        tell = self.claim_tell()
        if tell is not None:
            tell()  # an error must leave Thread.run, where error trackers look for it

    @property
    def _is_in_forked_child(self) -> bool:
        return self._client_pid != os.getpid()  # a greenlet survives a fork, but the lock stays the parent's
