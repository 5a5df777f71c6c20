"""Tells the threaded client's work of a loss, once, even if no thread can start (client-rules.md §9.1).

A *report* calls the program's callback, which may block or use the client. So it gets a thread of its own, and never
runs on one that renews leases. A report whose thread cannot start is *stranded*. The *spare*, a thread that was started
before the work began, runs such reports one by one. In case one blocks it, the runner's helper keeps trying to start
threads for the others.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from ._clock import clock
from ._inputs import SECOND
from ._log import FaultLog
from ._spawn import try_start_thread
from ._state import Lease
from ._sync import Alarm, Runtime

_RETRY_INTERVAL = 0.05  # seconds


class _Report(NamedTuple):
    lease: Lease
    tell: Callable[[], object]
    due_at: int


class Reports:
    """The reports of one runner. All methods are thread-safe."""

    def __init__(self, runtime: Runtime, faults: FaultLog) -> None:
        self.expected: set[Lease] = set()  # a candidate may report these after the core has stopped tracking them
        self._stranded: dict[Lease, _Report] = {}
        self._alarm = Alarm(runtime)  # wakes the spare
        self._faults = faults
        self._pid = os.getpid()

    @property
    def need_spare(self) -> bool:
        return bool(self._stranded or self.expected)

    def deliver(self, lease: Lease, tell: Callable[[], object], due_at: int = 0) -> None:
        """Call `tell` on another thread, no earlier than `due_at`. Only the first report of a lease counts."""
        report = _Report(lease, tell, due_at)
        if not self._start(report):
            self._stranded[lease] = report
            self._alarm.ring()

    def retry(self) -> None:
        """Give the stranded reports their threads, if those can start by now."""
        for report in self._stranded.copy().values():
            if not self._start(report):
                return
            self._stranded.pop(report.lease, None)

    def run_spare(self, dismissed: threading.Event) -> None:
        while not dismissed.is_set():
            try:
                self._alarm.wait(lambda: dismissed.is_set() or bool(self._stranded))
                for report in self._stranded.copy().values():
                    if report.due_at <= clock():
                        self._run_on_spare(report)
                if not self._stranded:
                    continue
            except Exception as error:
                self._faults.note(error)
            time.sleep(_RETRY_INTERVAL)

    def dismiss_spare(self, dismissed: threading.Event) -> None:
        dismissed.set()
        self._alarm.ring()

    def _start(self, report: _Report) -> bool:
        return try_start_thread("ticketing-lost", partial(self._run, report))

    def _run(self, report: _Report) -> None:
        while (left := report.due_at - clock()) > 0:
            threading.Event().wait(min(left / SECOND, 1))  # its clock may stop while the machine is suspended
        if self._claim(report):
            report.tell()  # an error must leave Thread.run, where error trackers look for it

    def _run_on_spare(self, report: _Report) -> None:
        if not self._claim(report):
            return
        try:
            report.tell()
        except BaseException as error:  # handled as by a thread, but the spare lives on
            arguments = type(error), error, error.__traceback__, threading.current_thread()
            threading.excepthook(threading.ExceptHookArgs(arguments))

    def _claim(self, report: _Report) -> bool:
        inherited = self._pid != os.getpid()  # a greenlet survives a fork, but the lock stays the parent's
        self._stranded.pop(report.lease, None)
        return not inherited and report.lease.claim_report()
