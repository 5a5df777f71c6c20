# EXAMPLE

import asyncio
import multiprocessing
import os
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path

from apscheduler.schedulers import background
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

PYTHON_CLIENT = Path(os.environ["CLONE"], "clients/python")


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


@pytest.fixture
def pool() -> Iterator[ProcessPoolExecutor]:
    """A pool that forks at its first task. An alarm kills its worker, so a fixture that waits for it does not hang."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork"), signal.alarm, (60,)) as executor:
        yield executor
        executor.submit(os.getpid).result()  # fails after the alarm


def test_forked_pool_outlives_the_fixture(pool: ProcessPoolExecutor, locks: ticketing.Client) -> None:
    assert pool.submit(locks.max_hold).result() == 24 * 3600


schedulers: list[background.BackgroundScheduler] = []
first_runs: list[datetime] = []


class BackgroundScheduler(background.BackgroundScheduler):
    """Notes when its job is due, and runs it at once instead."""

    def start(self) -> None:
        job, now = self.get_jobs()[0], datetime.now(self.timezone)
        schedulers.append(self)
        first_runs.append(job.trigger.get_next_fire_time(None, now))
        job.modify(next_run_time=now)
        super().start()


def test_leader_loses_its_lock_and_is_stopped(locks: ticketing.Client) -> None:
    global send_reminders
    tickets, seen = [], []

    def term(ticket: ticketing.Ticket) -> None:
        tickets.append(ticket)
        step(ticket)

    def send_reminders() -> None:
        if len(schedulers) == 1:
            locks.release("scheduler", tickets[0].token)  # as an operator would
            return
        candidate.stop()
        time.sleep(0.5)
        seen.append((schedulers[0].running, locks.inspect("scheduler").holders))

    with locks.candidate("scheduler", term, lease=10) as candidate:
        candidate.wait()
    assert seen == [(False, 1)]
    assert not locks.inspect("scheduler").holders
    assert (first_runs[1] - first_runs[0]).total_seconds() % 86400 == 0, "a new term has moved the daily job"


SECOND_KEY = 'client.acquire("second", budget=0, wait=0)'


@pytest.mark.parametrize(
    ("work", "entry"), [('print("this host writes the report")', ""), ('print("writing")', "report(locks)")]
)
def test_readme_reports_failed_work(locks: ticketing.Client, work: str, entry: str) -> None:
    programs = [part.split("```")[0] for part in (PYTHON_CLIENT / "README.md").read_text().split("```python\n")[1:]]
    (program,) = [program for program in programs if work in program]
    program = program.replace(work, SECOND_KEY).replace('Client("127.0.0.1:5225")', "nullcontext(locks)")
    program = program.split("client = create_autospec")[0] + entry
    with locks.hold("second"), pytest.raises(ticketing.WaitTimeoutError):
        exec(program, {"locks": locks, "nullcontext": nullcontext})


def test_workers_report_failed_work() -> None:
    program = (PYTHON_CLIENT / "examples/workers.py").read_text()
    example = {"__name__": "workers"}
    exec(program.replace("asyncio.sleep(random.random() / 100)", SECOND_KEY), example)

    async def run(address: str) -> None:
        async with ticketing.AsyncClient(address) as client, client.hold("second"):
            await example["work"](client, 1)

    with Popen(["ticketing", "serve", "--throwaway"], stdin=PIPE, stdout=PIPE) as server:
        with pytest.raises(ticketing.WaitTimeoutError):
            asyncio.run(run(json.loads(server.stdout.readline())["addr"]))


def test_traces(locks):
    global client, tracer
    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    client, tracer = locks, provider.get_tracer("test")
    with traced_hold("k") as ticket, pytest.raises(ticketing.NestedHoldError):
        assert ticket.held
        traced_hold("k").__enter__()
    assert not locks.inspect("k").holders
    got = [(span.name, span.status.is_ok) for span in spans.get_finished_spans()]
    assert got == [("wait for lock", True), ("wait for lock", False), ("hold lock", True)]
    with pytest.raises(ticketing.TicketingError), traced_hold("k") as ticket:
        locks.release("k", ticket.token)  # as an operator would
    assert not spans.get_finished_spans()[-1].status.is_ok
