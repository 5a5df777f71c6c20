"""Prints the percentage of a core that many concurrent calls cost under asyncio. run.py describes the loads.

Usage: busy.py ADDRESS holds|waits|outage CALLS
"""

import asyncio
import contextlib
import os
import sys
import time

from ticketing import AsyncClient, UnavailableError, WaitTimeoutError

PERIOD = 10  # seconds of a wait, and between two renewals of the default lease
HOT_KEYS = 10


def key(number: int) -> str:
    return f"busy-{os.getpid()}-{number}"


async def call(client: AsyncClient, load: str, number: int, delay: float) -> None:
    await asyncio.sleep(delay)
    if load == "holds":
        async with client.hold(key(number)):
            await asyncio.Event().wait()
    while True:
        with contextlib.suppress(UnavailableError if load == "outage" else WaitTimeoutError):
            async with client.hold(key(number % HOT_KEYS), wait=PERIOD):
                raise AssertionError("a held key was granted")


async def main(address: str, load: str, calls: int) -> None:
    client, holder = AsyncClient(address), AsyncClient(address)
    if load == "waits":
        for number in range(HOT_KEYS):
            await holder.acquire(key(number), budget=0, lease=250)
    tasks = [asyncio.create_task(call(client, load, number, PERIOD * number / calls)) for number in range(calls)]
    await asyncio.sleep(PERIOD + 1)
    cpu, start = time.process_time(), time.monotonic()
    await asyncio.sleep(PERIOD)
    share = (time.process_time() - cpu) / (time.monotonic() - start)
    for task in tasks:
        if task.done():
            task.result()  # raises the call's error
    print(f"{100 * share:.1f}", flush=True)
    os._exit(0)  # the keys may stay locked


asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3])))
