"""`hold` checks its on_lost callback when it is called, and not when the lock is lost."""

from __future__ import annotations

import functools
import inspect
import threading
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

from ticketing import Client, InvalidInputError

from .server import Server


class Worker:
    def stop(self) -> None: ...
    def stop_because(self, reason: str) -> None: ...
    def stop_with_keyword(self, *, reason: str) -> None: ...
    async def stop_later(self) -> None: ...
    @classmethod
    def stop_all(cls) -> None: ...
    def __call__(self) -> None: ...


class WorkerWithArgument:
    def __call__(self, reason: str) -> None: ...


def stop() -> None: ...
def stop_because(reason: str) -> None: ...
async def stop_later() -> None: ...


def decorated(function: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(function)
    def wrapper(*arguments: object) -> None:
        function(*arguments)

    return wrapper


class Proxy:
    """Passes for the function `stop`, as wrapt's proxies do, but has a signature of its own."""

    __signature__ = inspect.signature(stop_because)

    def __getattribute__(self, name: str) -> object:
        if name in ("__class__", "__code__"):
            return getattr(stop, name)
        return object.__getattribute__(self, name)

    def __call__(self, reason: str) -> None: ...


class UncallableProxy:
    """Passes for a method, as wrapt's ObjectProxy does, but cannot be called."""

    def __getattribute__(self, name: str) -> object:
        return getattr(Worker().stop, name)


PLAIN: dict[str, Any] = {
    "a function": stop,
    "a lambda": lambda: None,
    "a method": Worker().stop,
    "a class method": Worker.stop_all,
    "the method of an event": threading.Event().set,
}
RIGHT: dict[str, Any] = {
    **PLAIN,
    "a default argument": lambda reason="lost": None,
    "a default keyword": lambda *, reason="lost": None,
    "any arguments": lambda *arguments, **keywords: None,
    "a partial": functools.partial(stop_because, "lost"),
    "a decorated function": decorated(stop),
    "a callable object": Worker(),
    "a built-in method": [1].clear,
}
WRONG: dict[str, Any] = {
    "no function": 1,
    "an argument": stop_because,
    "a positional-only argument": lambda reason, /: None,
    "a keyword-only argument": lambda *, reason: None,
    "a method with an argument": Worker().stop_because,
    "a method with a keyword-only argument": Worker().stop_with_keyword,
    "an unbound method": Worker.stop,
    "a partial that lacks an argument": functools.partial(stop_because),
    "a decorated function with an argument": decorated(stop_because),
    "a callable object with an argument": WorkerWithArgument(),
    "a proxy with an argument": Proxy(),
    "a proxy that cannot be called": UncallableProxy(),
    "an async function": stop_later,
    "an async method": Worker().stop_later,
    "an async partial": functools.partial(stop_later),
}


class OnLostTest(unittest.TestCase):
    def setUp(self) -> None:
        server = Server(MAX_HOLD="1h")
        self.addCleanup(server.stop)
        self.client = Client(server.address)
        self.addCleanup(self.client.close)

    def test_a_wrong_callback_is_refused(self) -> None:
        for kind, callback in WRONG.items():
            with self.subTest(kind), self.assertRaisesRegex(InvalidInputError, "^on_lost is "):
                self.client.hold("k", on_lost=callback)

    def test_a_right_callback_is_accepted(self) -> None:
        for kind, callback in RIGHT.items():
            with self.subTest(kind), self.client.hold("k", on_lost=callback) as ticket:
                self.assertTrue(ticket.held)

    def test_a_plain_callback_is_checked_without_the_costly_signature(self) -> None:
        for kind, callback in PLAIN.items():
            spy = mock.patch.object(inspect, "signature", wraps=inspect.signature)
            with self.subTest(kind), spy as signature, self.client.hold("k", on_lost=callback):
                signature.assert_not_called()
