"""Runs the Python clients of BenchmarkReconnectStorm. startClientProgram in that benchmark describes the steps."""

import asyncio
import ssl
import sys

from ticketing import AsyncClient, TicketingError


async def acquire(client: AsyncClient, key: str) -> None:
    while True:
        try:
            await client.acquire(key, budget=0, wait=60, lease=250)
            return
        except TicketingError:
            await asyncio.sleep(0.1)


async def end_step(number: int) -> None:
    print(number, flush=True)
    await asyncio.to_thread(sys.stdin.readline)  # the benchmark starts the next step


async def main(count: str, lease: str, ca: str, *addresses: str) -> None:
    tls = ssl.create_default_context(cafile=ca) if ca else None
    clients = [AsyncClient(*addresses, tls=tls) for _ in range(int(count))]
    # Each client takes a key, then a second one; the last step counts the lost leases.
    tickets = [await one.acquire(f"held-{i}", budget=0, lease=int(lease), extend=True) for i, one in enumerate(clients)]
    await end_step(len(tickets))
    await asyncio.gather(*(acquire(one, f"new-{i}") for i, one in enumerate(clients)))
    await end_step(len(clients))
    await end_step(sum(not ticket.held for ticket in tickets))


asyncio.run(main(*sys.argv[1:]))
