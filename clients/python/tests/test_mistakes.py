"""Mistakes that would leave work unlocked, or not running, without a word."""

from __future__ import annotations

import asyncio
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from ticketing import AsyncClient, Client

from .server import Server


class OutageTest(unittest.TestCase):
    def test_a_candidate_warns_once_per_outage(self) -> None:
        server = Server()
        server.stop()
        address = server.address

        async def lead_in_a_task() -> None:
            async with AsyncClient(address) as client:
                await client.lead("async", lambda _: asyncio.sleep(0))

        with ThreadPoolExecutor() as threads, Client(address) as client:
            for _ in range(2):
                with self.assertLogs("ticketing", "WARNING") as logs:
                    begun = time.monotonic()
                    leads = [threads.submit(client.lead, "sync", id), threads.submit(asyncio.run, lead_in_a_task())]
                    while not logs.output and time.monotonic() < begun + 60:
                        time.sleep(0.02)
                    quiet = time.monotonic() - begun
                    while len(logs.output) < 2 and time.monotonic() < begun + 60:
                        time.sleep(0.02)
                    time.sleep(2)
                    server = Server(LISTEN_ADDR=address)
                    for lead in leads:
                        lead.result(60)
                    server.stop()
                self.assertGreaterEqual(quiet, 5, "a failover would be reported")
                self.assertEqual(len(logs.output), 2, logs.output)
                for line in logs.output:
                    self.assertRegex(line, f"lead of 'a?sync' reaches no server.*{address}: .*Errno")
