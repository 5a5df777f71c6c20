"""The life cycle of a *campaigner*: a candidate, or a worker of `spread`, which is a candidate for many keys.

It runs in the background, on a thread or in a task, until it is stopped by its program, a signal or the client's close.
"""

import asyncio
import contextlib
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, Self

from . import _stop_signals
from ._aio_runner import AsyncRunner
from ._base_runner import BaseRunner
from ._cancellation import Cancellation
from ._runner import Runner
from ._spawn import start_thread
from ._sync import Alarm

_SIGNAL_POLL = 0.1  # seconds; an endless wait would miss a signal that the kernel has given to another thread


class Campaigner(ABC):
    """Knows whether it was stopped. `key` names it in the log."""

    def __init__(self, runner: BaseRunner, key: str) -> None:
        runner.core.check_open()
        self._key = key
        self._base_runner = runner
        self._stop_requested = False

    def stop(self) -> None:
        """Ask it to end, and return at once. The work, a signal handler or any thread may call it."""
        if self._inherited:
            return
        self._stop_requested = True
        self._resign()
        self._wake_campaign()

    def stop_on_signals(self) -> None:
        """Have SIGTERM and SIGINT `stop` it, instead of ending the program. Call it in the main thread.

        Handlers that the program or its web server has installed before still run. Until it has ended, a forked
        child dies of SIGTERM, so that ``multiprocessing`` can terminate it, and gets no KeyboardInterrupt. The children
        of the start methods ``forkserver`` and ``spawn`` are not affected. Once it has ended, the signals act as
        before.
        """
        _stop_signals.subscribe(self.stop)
        if self._inherited or not self._registered:
            _stop_signals.unsubscribe(self.stop)

    @abstractmethod
    def _resign(self) -> None:
        """Tell the work to stop, without blocking."""

    @abstractmethod
    def _wake_campaign(self) -> None:
        """End the campaign's current wait, without blocking."""

    @abstractmethod
    def _is_called_by_work(self) -> bool:
        """Tell whether the current thread or task runs the steps."""

    @property
    @abstractmethod
    def _has_ended(self) -> bool: ...

    @property
    def _inherited(self) -> bool:
        """Whether this is a forked child, in which the parent's campaigner does nothing."""
        return self._base_runner.pid != os.getpid()

    @property
    def _stopped(self) -> bool:
        return self._stop_requested or self._inherited or self._base_runner.core.closing

    @property
    def _registered(self) -> bool:
        return self.stop in self._base_runner.candidate_stops

    def _register(self) -> None:
        self._base_runner.candidate_stops.add(self.stop)
        self._base_runner.core.connector.outage.watch(self._key)

    def _unregister(self) -> None:
        self._base_runner.candidate_stops.discard(self.stop)
        _stop_signals.unsubscribe(self.stop)
        self._base_runner.core.connector.outage.unwatch(self._key)


class ThreadCampaigner(Campaigner):
    """A campaigner of the blocking client."""

    def wait(self) -> None:
        """Block until it has ended: it was stopped, its work has returned, and it has released every key.

        Signal handlers run meanwhile. In the work itself, it returns at once.
        """
        if not self._is_called_by_work():
            self._ended.wait(lambda: self._has_ended or self._inherited, poll=_SIGNAL_POLL)

    def close(self) -> None:
        """`stop`, and then `wait`. Leases are renewed meanwhile, and the client stays open."""
        self.stop()
        self.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, runner: Runner, thread_name: str, campaign: Callable[[], None], gated: bool = False) -> None:
        self._runner = runner
        self._cancellation = Cancellation(runner)
        self._alarm = Alarm(runner.runtime, runner.relay)  # wakes the campaign
        self._ended = Alarm(runner.runtime)
        self._has_returned = False

        def run() -> None:
            try:
                if gated:
                    runner.gated_threads.add(runner.ident())
                campaign()
            finally:
                runner.gated_threads.discard(runner.ident())
                self._unregister()
                self._has_returned = True
                self._ended.ring()

        self._register()
        try:
            start_thread(thread_name, run)
        except RuntimeError:
            self._unregister()
            raise

    def _wake_campaign(self) -> None:
        self._alarm.ring()
        self._cancellation.request()

    @property
    def _has_ended(self) -> bool:
        return self._has_returned


class AsyncCampaigner(Campaigner):
    """A campaigner of the client for asyncio."""

    def stop_on_signals(self) -> None:
        """Have SIGTERM and SIGINT `stop` it. See `Candidate.stop_on_signals`."""
        super().stop_on_signals()
        self._loop.call_soon_threadsafe(self._poll_signals)

    async def wait(self) -> None:
        """Wait until it has ended: it was stopped, its work has returned, and it has released every key.

        In the work's own task, it returns at once. The work must not await it in another task, as `asyncio.gather` and
        `wait_for` may: it would wait for itself. Cancelling the caller stops nothing.
        """
        if not self._inherited and not self._is_called_by_work():
            await asyncio.wait([self._task])

    async def close(self) -> None:
        """`stop`, and then `wait`. Leases are renewed meanwhile, and the client stays open."""
        self.stop()
        await self.wait()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _start(self, runner: AsyncRunner, task_name: str, campaign: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._runner = runner
        self._loop = runner.bind_loop()
        self._stopping: asyncio.Future[None] = self._loop.create_future()
        self._register()
        self._task = self._loop.create_task(campaign(), name=task_name)
        self._task.add_done_callback(lambda _: self._unregister())

    def _poll_signals(self) -> None:
        """Keep waking the loop, so that handlers run. Its add_signal_handler would replace the program's handlers."""
        if not self._stopped:
            self._loop.call_later(_SIGNAL_POLL, self._poll_signals)

    def _wake_campaign(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(resolve, self._stopping)

    @property
    def _has_ended(self) -> bool:
        return self._task.done()

    async def _run_until_stopped[T](self, coroutine: Coroutine[Any, Any, T]) -> T | None:
        """Run a coroutine in a task of its own. If a stop comes first, cancel it, and return None."""
        task = self._loop.create_task(coroutine)
        await self._wait_for_any(task, self._stopping)
        task.cancel()
        while not task.done():
            await self._wait_for_any(task)
        return None if task.cancelled() else task.result()

    async def _wait_for_any(self, *futures: asyncio.Future[Any], seconds: float | None = None) -> None:
        """Wait for the first of the futures. A cancellation, as at the end of asyncio.run, counts as a stop."""
        try:
            await asyncio.wait(futures, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self.stop()


def resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
