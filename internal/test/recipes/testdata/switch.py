"""Runs the example of migrating.md while it has to wait for the new lock for longer than the old lock's TTL."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import ticketing
from redis import Redis

address, socket, example = sys.argv[1:]
client, redis = ticketing.Client(address), Redis(unix_socket_path=socket)
old_caller = redis.lock("report", thread_local=False)


def report() -> None:
    print("worked beside the old caller" if old_caller.owned() else "worked alone")


def attempts() -> int:
    """Count the attempts of all callers to take the old lock."""
    return int(redis.info("commandstats")["cmdstat_set"]["calls"])


with client, ThreadPoolExecutor(1) as thread:
    with client.hold("report"):
        caller = thread.submit(exec, example, {"client": client, "redis": redis, "report": report})
        while not caller.done() and not client.inspect("report").waiters:
            time.sleep(0.02)
        redis.pexpire("report", 1)  # if the caller has the old lock, its TTL runs out now
        old_caller.acquire()
        before = attempts()
    while not caller.done() and attempts() == before:
        time.sleep(0.02)
    old_caller.release()
    caller.result()
