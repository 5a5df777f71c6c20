"""The recipe for a queued job, on the broker and the worker of tasks.py. The worker imports this file too."""

import fcntl
import os
import signal
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from celery.signals import task_postrun
from kombu.exceptions import OperationalError
from tasks import app, start_broker, start_worker
from web import until

app.conf.task_ignore_result = True
keep = 3600


def note(account: str, event: str) -> None:
    with Path(account, "log").open("a") as log:
        print(event, file=log)


def count(account: str, event: str) -> int:
    return Path(account, "log").read_text().split().count(event)


def allows_one_more(account: str) -> bool:
    """Whether the job is the variant "One running, and one more waiting"."""
    return count(account, "variant") > 0


def import_account(account: str) -> None:
    """Runs until the test says how it ends."""
    with Path(account, "running").open("w") as running:
        try:
            fcntl.flock(running, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            note(account, "overlap")
        note(account, f"saw-{count(account, 'change')}")
        note(account, "begun")
        order = Path(account, str(count(account, "begun")))
        until(lambda: order.exists() and order.read_text())
        match order.read_text():
            case "fail":
                raise ValueError
            case "retry":
                raise ConnectionError
            case "die":
                os.kill(os.getpid(), signal.SIGKILL)


@task_postrun.connect
def note_the_end(kwargs: dict[str, str], **_: object) -> None:
    note(kwargs["account"], "ended")


# EXAMPLE


@app.task(base=ImportTask)
def import_year(account: str, token: str, year: int) -> None:
    import_account(account)


@pytest.fixture(scope="module", autouse=True)
def broker() -> Iterator[subprocess.Popen]:
    with start_broker() as redis:
        start_worker("test_queued_job")  # the Go test ends its processes
        yield redis
        redis.kill()


@pytest.fixture
def account(request: pytest.FixtureRequest) -> Iterator[str]:
    name = f"Zoë's {request.node.name}"  # not a legal key
    Path(name).mkdir()
    note(name, "created")
    yield name
    assert count(name, "overlap") == 0


def end(account: str, run: int, how: str = "succeed") -> None:
    Path(account, str(run)).write_text(how)


def is_queued(account: str) -> bool:
    return locks.inspect(queued_key(account)).holders > 0


def await_waiter(account: str) -> None:
    until(lambda: locks.inspect(ticketing.key(f"import/{account}")).waiters)


def assert_refused_during(account: str, run: int) -> None:
    until(lambda: count(account, "begun") == run)
    with pytest.raises(ticketing.WaitTimeoutError):
        start_import(account)


def assert_last(account: str, run: int, how: str = "succeed") -> None:
    assert_refused_during(account, run)
    end(account, run, how)
    until(lambda: not is_queued(account))


def test_ends_at_once(account: str) -> None:
    for run in range(1, 11):
        end(account, run)
        start_import(account)
        until(lambda: not is_queued(account))
        assert count(account, "begun") == run


def test_has_another_argument(account: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_import, "delay", partial(import_year.delay, year=2000))
    start_import(account)
    assert_last(account, 1)


def test_fails(account: str) -> None:
    start_import(account)
    assert_last(account, 1, "fail")


@pytest.mark.parametrize("how", ["retry", "die"])
def test_runs_again(account: str, how: str) -> None:
    end(account, 1, how)
    start_import(account)
    assert_last(account, 2)


def test_runs_out_of_retries(account: str) -> None:
    for run in 1, 2, 3:
        end(account, run, "retry")
    start_import(account)
    assert_last(account, 4, "retry")


def test_outlasts_the_keep(account: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "keep", 2)
    start_import(account)
    monkeypatch.undo()
    until(lambda: count(account, "begun") and not is_queued(account))
    start_import(account)
    await_waiter(account)
    end(account, 1)
    until(lambda: count(account, "ended"))
    assert_last(account, 2)  # the first job has not freed the second one's key


def test_is_delivered_twice(account: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_import, "delay", lambda **job: [run_import.apply_async(kwargs=job) for _ in range(2)])
    start_import(account)
    monkeypatch.undo()
    await_waiter(account)
    assert_last(account, 1)
    start_import(account)
    end(account, 2)
    until(lambda: count(account, "ended") == 2)
    assert_last(account, 3)  # the copy has not freed the next job's key


def test_reaches_its_soft_time_limit(account: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_import, "delay", lambda **job: run_import.apply_async(kwargs=job, soft_time_limit=2))
    start_import(account)
    until(lambda: not is_queued(account))


def change(account: str) -> bool:
    """Commits a change, and returns whether its request is accepted."""
    note(account, "change")
    try:
        start_import(account)
    except ticketing.WaitTimeoutError:
        return False
    return True


@pytest.mark.parametrize("how", ["succeed", "fail"])
def test_one_more_waits_and_sees_the_last_change(account: str, how: str) -> None:
    note(account, "variant")
    assert change(account)
    until(lambda: count(account, "begun"))
    assert [change(account) for _ in range(99)] == [True] + 98 * [False]
    await_waiter(account)
    end(account, 1, how)
    end(account, 2)
    until(lambda: count(account, "ended") == 2)
    assert (count(account, "saw-1"), count(account, "saw-100")) == (1, 1)
    assert not is_queued(account)


def test_one_more_that_never_begins_frees_its_key(account: str, monkeypatch: pytest.MonkeyPatch) -> None:
    note(account, "variant")
    monkeypatch.setattr(run_import, "delay", lambda **job: run_import.apply_async(kwargs=job, soft_time_limit=2))
    with locks.hold(ticketing.key(f"import/{account}")):
        start_import(account)
        until(lambda: not is_queued(account))  # only after_return can have freed it
    assert not count(account, "begun")


def test_broker_is_down(account: str, broker: subprocess.Popen) -> None:  # must be the last test
    broker.kill()
    broker.wait()
    with pytest.raises(OperationalError):
        start_import(account)
    assert not is_queued(account)
