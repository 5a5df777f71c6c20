"""Benchmarks the Python clients against redis-py's Lock. run.py starts the servers and runs this program.

A pair is one lock and unlock. Each measurement prints a JSON line with pairs per second and CPU microseconds per pair.
Each caller of redis-py keeps a connection of its own, which is faster than taking one from the pool for each command.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack

import redis
import redis.asyncio

import ticketing

# LOCKS and REDIS are the addresses of Ticketing and Redis.
LOCKS, REDIS, SECONDS, ROUNDS = sys.argv[1], sys.argv[2], float(sys.argv[3]), int(sys.argv[4])


def key_of(caller: int) -> str:
    return f"compare-clients-{caller:08}"


def report(name: str, callers: int, pairs: int, elapsed: float, cpu: float) -> None:
    result = {"name": name, "callers": callers, "pairs": round(pairs / elapsed), "cpu": round(1e6 * cpu / pairs, 1)}
    print(json.dumps(result), flush=True)


def threads(name: str, callers: int, pair: Callable[[str], None]) -> None:
    counts = [0] * callers
    begin = threading.Barrier(callers + 1)

    def run(i: int) -> None:
        key = key_of(i)
        pair(key)  # warm-up
        begin.wait()
        while time.perf_counter() < end:
            pair(key)
            counts[i] += 1

    everyone = [threading.Thread(target=run, args=(i,)) for i in range(callers)]
    end = float("inf")
    for thread in everyone:
        thread.start()
    cpu, start = time.process_time(), time.perf_counter()
    end = start + SECONDS
    begin.wait()
    for thread in everyone:
        thread.join()
    report(name, callers, sum(counts), time.perf_counter() - start, time.process_time() - cpu)


async def tasks(name: str, callers: int, pair: Callable[[str], Awaitable[None]]) -> None:
    counts = [0] * callers

    async def run(i: int, end: float) -> None:
        key = key_of(i)
        while time.perf_counter() < end:
            await pair(key)
            counts[i] += 1

    await asyncio.gather(*(run(i, 0.1 + time.perf_counter()) for i in range(callers)))  # warm-up
    counts = [0] * callers
    cpu, start = time.process_time(), time.perf_counter()
    await asyncio.gather(*(run(i, start + SECONDS) for i in range(callers)))
    report(name, callers, sum(counts), time.perf_counter() - start, time.process_time() - cpu)


def ticketing_pair(client: ticketing.Client) -> Callable[[str], None]:
    def pair(key: str) -> None:
        with client.hold(key):
            pass

    return pair


def redis_pair(connections: dict[str, redis.Redis]) -> Callable[[str], None]:
    def pair(key: str) -> None:
        with connections[key].lock(key, timeout=30):
            pass

    return pair


async def asynchronous(callers: int) -> None:
    async with ticketing.AsyncClient(LOCKS) as client:

        async def ours(key: str) -> None:
            async with client.hold(key):
                pass

        await tasks("ticketing, asyncio", callers, ours)
    host, port = REDIS.split(":")
    async with AsyncExitStack() as stack:
        pool = await stack.enter_async_context(redis.asyncio.Redis(host=host, port=int(port), max_connections=callers))
        connections = {key_of(i): await stack.enter_async_context(pool.client()) for i in range(callers)}

        async def theirs(key: str) -> None:
            async with connections[key].lock(key, timeout=30):
                pass

        await tasks("redis-py's `Lock`, asyncio", callers, theirs)


def main() -> None:
    host, port = REDIS.split(":")
    for _ in range(ROUNDS):
        for callers in (1, 64):
            with ticketing.Client(LOCKS) as client:
                threads("ticketing, threads", callers, ticketing_pair(client))
            with redis.Redis(host=host, port=int(port)) as pool, ExitStack() as stack:
                connections = {key_of(i): stack.enter_context(pool.client()) for i in range(callers)}
                threads("redis-py's `Lock`, threads", callers, redis_pair(connections))
            asyncio.run(asynchronous(callers))


main()
