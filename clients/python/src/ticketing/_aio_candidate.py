"""The candidate of the client for asyncio. _candidacy.py explains its parts."""

from __future__ import annotations  # or inspect.signature would fail on the names under TYPE_CHECKING

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from ._campaigner import AsyncCampaigner, resolve
from ._candidacy import OVERRUN_POLL, BaseCandidate, LeaderTerm
from ._errors import TicketingError
from ._inputs import Duration
from ._nesting import begin_block, end_block
from ._work import check_awaitable, check_has_run

if TYPE_CHECKING:
    from ._aio import AsyncClient, AsyncTicket


class AsyncCandidate(BaseCandidate, AsyncCampaigner):
    """Campaigns for a key in the background, and calls its work while it leads. See `AsyncClient.candidate`."""

    def __init__(
        self,
        client: AsyncClient,
        key: str,
        work: Callable[[AsyncTicket], Awaitable[object]],
        interval: Duration,
        lease: Duration,
        name: str | None,
        slots: int | None,
        logs_loss: bool = True,
        list_size: int = 0,
    ) -> None:
        runner = client._runner
        super().__init__(runner, key, work, interval, lease, name, slots, logs_loss, list_size)
        self._client = client
        self._work = work
        self._worker: asyncio.Task[object] | None = None  # runs the steps of the latest term
        self._start(runner, "ticketing-candidate", self._campaign)

    def _is_called_by_work(self) -> bool:
        return asyncio.current_task() is self._worker

    async def _campaign(self) -> None:
        while not self._stopped:
            ticket = None
            try:
                ticket = await self._run_until_stopped(self._client._acquire(self._wire_key, self._terms))
                rest = await self._lead(ticket) if ticket else 0
            except Exception as error:
                rest = self._handle_election_error(error, ticket)
            await self._wait_for_any(self._stopping, seconds=rest)

    async def _lead(self, ticket: AsyncTicket) -> float:
        """Run one term, and release the key. Return the seconds to rest."""
        begin_block(ticket, self._terms)
        term = self._begin_term(ticket)
        await self._supervise(ticket, term)
        rest = term.end()
        end_block(ticket)
        if ticket._prepare_last_request(keep=0):
            with contextlib.suppress(TicketingError):  # the lease will expire
                await ticket.release()
        return rest

    async def _supervise(self, ticket: AsyncTicket, term: LeaderTerm) -> None:
        """Run the steps in a task of their own, tell them of a loss or a stop, and wait for them."""
        lost: asyncio.Future[None] = self._loop.create_future()
        self._runner.core.on_lost(ticket._lease, lambda: resolve(lost))
        self._runner.schedule_turn(self._loop)
        steps = self._loop.create_task(self._run_steps(ticket, term), name="ticketing-leader")
        try:
            await self._wait_for_any(steps, self._stopping, lost)
        except Exception:  # as for lack of memory; nothing else would tell the steps of a loss
            ticket._resign()
        steps.cancel()
        while not steps.done():
            term.watch(self._stopped)
            await self._wait_for_any(steps, seconds=OVERRUN_POLL)

    async def _run_steps(self, ticket: AsyncTicket, term: LeaderTerm) -> None:
        self._worker = asyncio.current_task()
        try:
            while ticket.held:  # the work may have swallowed its cancellation
                with term.step():
                    result = await check_awaitable(self._work(ticket), "candidate")
                    check_has_run(result)
                if ticket.held:
                    await asyncio.sleep(self._interval)
        except asyncio.CancelledError as error:
            await asyncio.sleep(0)  # if all tasks were cancelled, the campaign now stops the candidate
            if ticket.held:  # nobody has told the work to stop
                term.fail(error)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            if asyncio.current_task(self._loop) is not self._worker:  # the garbage collector closes this coroutine
                raise
            term.fail(error)
            if isinstance(error, SystemExit):  # it ends the event loop, as in any task
                raise
