"""A suite whose first test leaves workers behind. The README's conftest.py must fail the second, and not hang."""

import threading

import app
from web import until


def test_leaves_more_waiters_than_there_are_rounds() -> None:
    app.locks.acquire("poll", budget=0, lease=250, wait=0)
    terms = {"budget": 0, "lease": 250, "wait": 250}
    for _ in range(25):
        threading.Thread(target=app.locks.acquire, args=["poll"], kwargs=terms, daemon=True).start()
    until(lambda: app.locks.inspect("poll").waiters == 25)


def test_cannot_start() -> None:
    raise AssertionError("the keys were not free")
