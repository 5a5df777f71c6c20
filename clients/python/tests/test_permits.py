"""Several permits against a real server (client-rules.md §7.13). The conformance kit checks the frames."""

import asyncio
import unittest
from collections.abc import Callable, Iterable
from typing import Any

from ticketing import AsyncClient, Client, InvalidInputError, Ticket, WaitTimeoutError

from .server import Server


class PermitsTest(unittest.TestCase):
    def setUp(self) -> None:
        self.server = Server()
        self.addCleanup(self.server.stop)
        self.client = self.enterContext(Client(self.server.address))

    def test_callers_get_the_slots_that_are_free(self) -> None:
        async def take_three() -> list[int]:
            async with AsyncClient(self.server.address) as client, client.hold("gpu", slots=8, permits=3) as ticket:
                return ticket.slots

        with self.client.hold("gpu", slots=8, permits=5) as ticket:
            self.assertEqual(ticket.keys, ["gpu"])
            self.assertEqual(sorted(ticket.slots + asyncio.run(take_three())), list(range(8)))
            self.assertFalse(self.client.try_hold("gpu", print, slots=8, permits=4))
        self.assertEqual(self.client.inspect("gpu").holders, 0)

    def test_a_mask_is_no_key_of_this_client(self) -> None:
        other = self.enterContext(Client(self.server.address))
        self.enterContext(self.client.hold("db", limit=100, permits=2))
        with other.hold("3"), self.assertRaisesRegex(WaitTimeoutError, "another program"):
            self.client.acquire("3", budget=0, wait=0)

    def test_permits_must_be_a_whole_number(self) -> None:
        wrong: list[Any] = [True, 1.0, "2", None, []]
        for permits in wrong:
            with self.subTest(permits), self.assertRaisesRegex(InvalidInputError, "must be a whole number"):
                self.client.try_hold("k", print, limit=4, permits=permits)

    def test_try_hold_calls_an_override_without_the_parameter(self) -> None:
        class Prefixed(Client):
            def hold(  # type: ignore[override]
                self,
                key: str | Iterable[str],
                *,
                wait: float = 30,
                lease: float = 30,
                limit: int | None = None,
                slots: int | None = None,
                shared: bool = False,
                keep: float = 0,
                on_lost: Callable[[], object] | None = None,
                name: str | None = None,
            ) -> Any:
                return super().hold(f"app/{key}", wait=wait)

        class AsyncPrefixed(AsyncClient):
            def hold(  # type: ignore[override]
                self,
                key: str | Iterable[str],
                *,
                wait: float = 30,
                lease: float = 30,
                limit: int | None = None,
                slots: int | None = None,
                shared: bool = False,
                keep: float = 0,
                name: str | None = None,
            ) -> Any:
                return super().hold(f"app/{key}", wait=wait)

        async def try_async() -> bool:
            async with AsyncPrefixed(self.server.address) as client:
                return await client.try_hold("k", lambda _: asyncio.sleep(0))

        tickets: list[Ticket] = []
        with Prefixed(self.server.address) as client:
            self.assertTrue(client.try_hold("k", tickets.append))
        self.assertEqual(tickets[0].key, "app/k")
        self.assertTrue(asyncio.run(try_async()))
