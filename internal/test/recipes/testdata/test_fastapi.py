import asyncio
import gc
import time

import pytest
import ticketing
from fastapi import Depends, FastAPI
from fastapi.responses import StreamingResponse
from web import observer, serve, succeeds, until

app, balances, stream = FastAPI(), [0], {}


def load_balance(account):
    return balances[-1]


def save_balance(account, balance):
    time.sleep(0.001)
    balances.append(balance)


async def rows():
    while True:
        stream["last row"] = time.monotonic()
        yield b"x" * stream["size"]
        await asyncio.sleep(stream["pause"])


# EXAMPLE

send = serve(app)


def test_sixty_requests():
    with observer.hold("account-1"):
        requests = [send("POST /deposit/1") for _ in range(60)]
        until(lambda: observer.inspect("account-1").waiters == 60)  # more than the pool has threads
    assert all(map(succeeds, requests))
    assert balances[-1] == 60


@pytest.mark.parametrize(("size", "pause"), [(1, 3600), (1 << 20, 0)], ids=["awaiting a row", "awaiting the browser"])
def test_browser_leaves_a_stream(size, pause):
    stream.update(size=size, pause=pause)
    stream.pop("last row", None)
    gc.collect()
    gc.disable()
    with send("GET /export"):
        until(lambda: "last row" in stream and time.monotonic() - stream["last row"] > 0.3)
        assert observer.inspect("export").holders
    until(lambda: not observer.inspect("export").holders)
