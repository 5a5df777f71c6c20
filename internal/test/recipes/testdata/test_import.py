"""A suite for an application that creates its client at import. The README's conftest.py is beside it."""

import threading
from collections.abc import Iterator

import app
from web import until

# EXAMPLE


@pytest.fixture
def locks() -> Iterator[ticketing.Client]:  # replaces the README's fixture, so its tests use the application's client
    yield app.locks


KEYS = ["plain", "kept", "--help", "a", "b", "permits", "readers", "in-a-thread"]


@pytest.mark.parametrize("turn", range(3))
def test_starts_with_free_keys_and_leaves_every_kind_of_hold(locks: ticketing.Client, turn: int) -> None:
    assert [key for key in KEYS if locks.inspect(key).holders] == []
    for key in "plain", "--help":
        locks.acquire(key, budget=0, lease=250, wait=0)
    with locks.hold("kept", keep=3600, wait=0):
        pass
    locks.acquire_set(["a", "b"], budget=0, lease=250, wait=0)
    for _ in range(3):
        locks.acquire("permits", budget=0, lease=250, wait=0, limit=3)
        locks.acquire("readers", budget=0, lease=250, wait=0, shared=True)
    holding = threading.Event()

    def work_forever() -> None:
        with locks.hold("in-a-thread", wait=0):
            holding.set()
            threading.Event().wait()

    threading.Thread(target=work_forever, daemon=True).start()
    assert holding.wait(60)
    threading.Thread(target=locks.acquire, args=["plain"], kwargs={"budget": 0, "lease": 250, "wait": 250}, daemon=True).start()
    until(lambda: locks.inspect("plain").waiters)
