"""A scheduled job (client-rules.md §13) under Python's ways to stop a program, and to wrap a method.

The conformance kit has the rest. Each lease here outlasts the test's patience, so a wait for its end fails the test.
"""

import asyncio
import os
import signal
import subprocess
import sys
import time
import unittest

from ticketing import AsyncClient, AsyncTicket, Client, IndeterminateError, ReleaseError
from ticketing._clock import clock
from ticketing._codec import KEEP, extend_frame
from ticketing._inputs import SECOND
from ticketing._state import Lease

from .sans_io import connect, new_core, reply
from .server import Server

PATIENCE = 60  # seconds
PRELUDE = """
import asyncio, contextlib, contextvars, signal, sys, time
from ticketing import *
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job inherits SIG_IGN
client = Client(sys.argv[1])

def pause():
    print("paused", flush=True)
    sys.stdin.readline()
"""
CLOSE_ON_SIGTERM = "signal.signal(signal.SIGTERM, lambda *_: client.close())\n"
EXIT_ON_SIGTERM = "signal.signal(signal.SIGTERM, lambda *_: sys.exit('terminated'))\n"
JOB = "client.try_hold('k', lambda ticket: pause(), keep=600, lease=250)"
ASYNC_JOB = """
async def work(ticket):
    pause()

async def main():
    async with AsyncClient(sys.argv[1]) as client:
        await client.try_hold("k", work, keep=600, lease=250)

asyncio.run(main())
"""
STOPS = [  # the program, its signal, and the last line of its stderr
    (JOB, signal.SIGINT, "KeyboardInterrupt"),
    (ASYNC_JOB, signal.SIGINT, "KeyboardInterrupt"),
    (EXIT_ON_SIGTERM + JOB, signal.SIGTERM, "terminated"),
    (CLOSE_ON_SIGTERM + JOB, signal.SIGTERM, "client (is|was) closed"),
]


class ServerTest(unittest.TestCase):
    def start_server(self) -> None:
        self.server = Server()
        self.addCleanup(self.server.stop)
        self.other = Client(self.server.address)
        self.addCleanup(self.other.close)

    def freeze_server(self) -> None:
        self.server.process.send_signal(signal.SIGSTOP)
        self.addCleanup(self.server.process.send_signal, signal.SIGCONT)
        os.waitpid(self.server.process.pid, os.WUNTRACED)

    def start(self, program: str) -> subprocess.Popen[str]:
        command, pipe = [sys.executable, "-c", PRELUDE + program, self.server.address], subprocess.PIPE
        child = self.enterContext(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
        self.addCleanup(child.kill)
        return child

    def start_runner(self, program: str) -> subprocess.Popen[str]:
        """Return a process whose work has begun."""
        child = self.start(program)
        assert child.stdout is not None
        self.assertEqual(child.stdout.readline(), "paused\n")
        return child

    def kill_a_runner(self) -> None:
        self.start_runner(JOB).kill()
        self.until("disconnected", True)

    def until(self, field: str, want: object) -> None:
        deadline = time.monotonic() + PATIENCE
        while (got := getattr(self.other.inspect("k"), field)) != want:
            self.assertLess(time.monotonic(), deadline, f"{field} is {got}, want {want}")
            time.sleep(0.01)


class SignalTest(ServerTest):
    def assert_stops(self, child: subprocess.Popen[str], number: int, last_line: str) -> None:
        child.send_signal(number)
        child.wait(PATIENCE)
        self.assertRegex(child.communicate()[1].splitlines()[-1], last_line)

    def test_a_signal_ends_a_doubt(self) -> None:
        self.start_server()
        self.kill_a_runner()
        for program, number, last_line in STOPS:
            with self.subTest(program):
                self.until("waiters", 0)
                child = self.start(program)
                self.until("waiters", 1)
                self.assert_stops(child, number, last_line)

    def test_a_signal_ends_a_keep_in_an_outage(self) -> None:
        for program, number, last_line in STOPS:
            with self.subTest(program):
                self.start_server()
                child = self.start_runner(program)
                self.freeze_server()
                print(file=child.stdin, flush=True)
                self.assertRaises(subprocess.TimeoutExpired, child.wait, 0.5)
                self.assert_stops(child, number, last_line)

    def test_a_keep_in_the_cleanup_after_ctrl_c_does_not_wait_for_the_lease(self) -> None:
        self.start_server()
        child = self.start_runner("""
with client.hold("k", keep=600, lease=250) as ticket:
    try:
        pause()
        signal.raise_signal(signal.SIGINT)
    finally:
        ticket.keep(0)
""")
        self.freeze_server()
        self.assertIn("IndeterminateError: no answer in time", child.communicate("\n", PATIENCE)[1])


class CancellationTest(ServerTest, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)  # it would report the start of the server as a slow callback
        self.start_server()
        self.client = await self.enterAsyncContext(AsyncClient(self.server.address))

    async def test_a_timeout_ends_a_doubt_and_is_no_skip(self) -> None:
        async def work(ticket: AsyncTicket) -> None:
            self.fail("the work has run")

        self.kill_a_runner()
        with self.assertRaises(TimeoutError):
            async with asyncio.timeout(1.5) as limit:
                await self.client.try_hold("k", work, keep=600)
        self.assertTrue(limit.expired())
        await asyncio.to_thread(self.until, "waiters", 0)

    async def test_the_keep_of_work_that_finishes_despite_a_cancellation_does_not_wait_for_the_lease(self) -> None:
        async def outlast_keep(ticket: AsyncTicket) -> None:
            with self.assertRaises(asyncio.CancelledError):
                await cancellation()
            await asyncio.sleep(0.01)

        async def keep_in_another_task(ticket: AsyncTicket) -> None:
            with self.assertRaises(asyncio.CancelledError):
                await cancellation()
            with self.assertRaises(IndeterminateError):
                await asyncio.shield(ticket.keep(0))

        async def cancellation() -> None:
            await started.wait()
            await asyncio.Event().wait()

        started = asyncio.Barrier(3)
        jobs = [
            asyncio.create_task(self.client.try_hold(work.__name__, work, keep=0.001, lease=250))
            for work in (outlast_keep, keep_in_another_task)
        ]
        await started.wait()
        self.freeze_server()
        for job in jobs:
            job.cancel()
        for result in await asyncio.wait_for(asyncio.gather(*jobs, return_exceptions=True), PATIENCE):
            self.assertIsInstance(result, ReleaseError)

    async def test_a_cancellation_does_not_lose_a_keep_that_begins_in_an_outage(self) -> None:
        async def work(ticket: AsyncTicket) -> None:
            self.freeze_server()
            for session in list((core := self.client._runner.core).connector.sessions):
                core.connector.close_session(session, ConnectionResetError(), clock())
            asyncio.get_running_loop().call_soon(job.cancel)

        job = asyncio.create_task(self.client.try_hold("k", work, keep=600, lease=250))
        with self.assertRaises(asyncio.CancelledError):
            await job
        self.server.process.send_signal(signal.SIGCONT)
        await asyncio.to_thread(self.until, "kept", True)


class WrappedHoldTest(ServerTest):
    """A subclass wraps hold, as for tracing. Each program prints whether its work has run."""

    THREADS = """
class Traced(Client):
    @contextlib.contextmanager
    def hold(self, key, **options):
        with super().hold(key.lower(), **options) as ticket:
            yield ticket

print(Traced(sys.argv[1]).try_hold("K", lambda ticket: None, keep=600))
"""
    ASYNCIO = """
class Traced(AsyncClient):
    @contextlib.asynccontextmanager
    async def hold(self, key, **options):
        async with super().hold(key.lower(), **options) as ticket:
            yield ticket

async def main():
    async with Traced(sys.argv[1]) as client:
        print(await client.try_hold("K", lambda ticket: asyncio.sleep(0), keep=600))

asyncio.run(main())
"""

    def test_try_hold_takes_over_from_a_dead_runner(self) -> None:
        for program in self.THREADS, self.ASYNCIO:
            with self.subTest(program):
                self.start_server()
                runner = self.start_runner("""
with client.hold("k", keep=600, lease=250) as ticket:
    pause()
    print(ticket.token, flush=True)
    pause()
""")
                assert runner.stdout is not None
                print(file=runner.stdin, flush=True)
                token = int(runner.stdout.readline())
                runner.kill()
                self.until("disconnected", True)
                child = self.start(program)
                self.until("waiters", 1)
                self.other.release("k", token)
                self.assertEqual(child.communicate(timeout=PATIENCE), ("True\n", ""))

    def test_no_other_hold_takes_over(self) -> None:
        """Neither one in the work, nor in a context that was copied during the wait, nor after a skip."""
        self.start_server()
        self.kill_a_runner()
        child = self.start("""
def time_out():
    with contextlib.suppress(WaitTimeoutError), client.hold("k", keep=600, wait=0):
        sys.exit("the key was granted")
    print("timed out")

class Traced(Client):
    def hold(self, key, **options):
        self.context = contextvars.copy_context()
        return super().hold(key, **options)

traced = Traced(sys.argv[1])
for ran in True, False:
    assert traced.try_hold("other", lambda ticket: time_out(), keep=600) is ran
    traced.context.run(time_out)
    time_out()
""")
        self.assertEqual(child.communicate(timeout=PATIENCE), ("timed out\n" * 5, ""))


class ExitTest(ServerTest):
    """The work exits the program, or raises what click and typer turn into an exit."""

    PROGRAM = """
class Exit(RuntimeError):
    def __init__(self, code):
        self.exit_code = code

def work(ticket):
    {work}

async def async_work(ticket):
    {async_work}

async def main():
    async with AsyncClient(sys.argv[1]) as client:
        await client.try_hold("k", async_work, {options})

try:
    {call}
except Exit as error:
    sys.exit(error.exit_code)
"""

    def check(self, work: str, *, options: str = "keep=600", code: int = 0, logs: bool, kept: bool = False) -> None:
        for call in f"client.try_hold('k', work, {options})", "asyncio.run(main())":
            with self.subTest(work=work, options=options, call=call):
                self.start_server()
                async_work = work.replace("ticket.", "await ticket.")
                child = self.start(self.PROGRAM.format(work=work, async_work=async_work, options=options, call=call))
                stderr = child.communicate(timeout=PATIENCE)[1]
                self.assertEqual(child.returncode, code, stderr)
                one_error = r"the job 'k' .* unfinished, and another host may repeat it; if the work was complete, .*\n"
                self.assertRegex(stderr, rf"\A{one_error if logs else ''}\Z")
                self.assertEqual(self.other.inspect("k").holders, int(kept))

    def test_an_exit_with_0_is_logged_and_stays_unfinished(self) -> None:
        for work in "sys.exit()", "sys.exit(0)", "raise Exit(0)":
            self.check(work, logs=True)

    def test_the_exit_of_a_forked_child_is_not_that_of_the_job(self) -> None:
        self.start_server()
        work = "import os, warnings; warnings.simplefilter('ignore'); os.wait() if os.fork() else sys.exit()"
        call = "client.try_hold('k', work, keep=600)"
        child = self.start(self.PROGRAM.format(work=work, async_work="pass", options="keep=600", call=call))
        self.assertNotIn("unfinished", child.communicate(timeout=PATIENCE)[1])
        self.assertTrue(self.other.inspect("k").kept)

    def test_a_failure_speaks_for_itself(self) -> None:
        for work in "sys.exit(3)", "raise Exit(3)":
            self.check(work, code=3, logs=False)

    def test_work_that_has_ended_its_ticket_may_exit(self) -> None:
        self.check("ticket.keep(600); sys.exit()", logs=False, kept=True)
        self.check("ticket.release(); sys.exit()", logs=False)

    def test_work_that_is_no_scheduled_job_may_exit(self) -> None:
        for options in "keep=0", "keep=600, limit=2":
            self.check("sys.exit()", options=options, logs=False)


class RoundsTest(unittest.TestCase):
    """An outage of minutes, without I/O."""

    def test_a_keep_outlasts_an_outage_within_its_lease(self) -> None:
        for keep, outage, seconds in (600, 240, 360), (100, 50, 50), (100, 240, 0), (1, 240, 0):
            with self.subTest(keep=keep, outage=outage):
                core, lease = new_core(), Lease(b"k", 7, 250, 0)
                lease.is_scheduled = True
                call = core.keep_lease(lease, keep, 3600, False, 2 * SECOND)
                for second in range(2, outage):
                    core.advance(second * SECOND)
                session = connect(core, outage * SECOND, revision=2)
                self.assertEqual(session.take_output(), extend_frame(7, seconds, 1, KEEP, b"k"))
                session.handle_data(reply(b"K" if seconds else b"R", 7), outage * SECOND)
                self.assertTrue(call.completed)
                self.assertIsNone(call.error)

    def test_a_keep_fails_when_its_lease_ends(self) -> None:
        for keep in 1, 100, 600:
            with self.subTest(keep=keep):
                core, lease = new_core(), Lease(b"k", 7, 250, 0)
                lease.is_scheduled = True
                call = core.keep_lease(lease, keep, 3600, False, 2 * SECOND)
                for second in range(2, 250):
                    core.advance(second * SECOND)
                self.assertFalse(call.completed)
                core.advance(250 * SECOND)
                self.assertIsInstance(call.error, IndeterminateError)
