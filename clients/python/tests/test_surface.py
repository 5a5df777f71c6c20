"""The released API stays: each line of surface.txt still holds. Additions pass."""

import dis
import inspect
import os
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path

import ticketing

BASELINE = Path(__file__).with_name("surface.txt")
SPECIAL = {"__enter__", "__exit__", "__aenter__", "__aexit__"}


def signature_facts(name: str, function: Callable[..., object]) -> Iterator[str]:
    parameters = list(inspect.signature(function).parameters.values())[1:]
    yield f"{name} is {'async' if inspect.iscoroutinefunction(function) else 'sync'}"
    required = [p for p in parameters if p.default is p.empty and p.kind not in (p.VAR_KEYWORD, p.VAR_POSITIONAL)]
    # Making a parameter optional is compatible, so the baseline records an upper bound.
    for bound in range(len(required), len(required) + 1 if recording() else len(parameters) + 1):
        yield f"{name} requires at most {bound}"
    for position, p in enumerate(parameters):
        yield f"{name}({p.name})"
        if p.kind is p.POSITIONAL_OR_KEYWORD:
            yield f"{name}({p.name}) at {position}"
        if p.default is not p.empty:
            yield f"{name}({p.name}) = {p.default!r}"


def facts() -> Iterator[str]:
    for name in ticketing.__all__:
        yield name
        export = getattr(ticketing, name)
        if not inspect.isclass(export):
            continue
        yield from (f"{name} is a {b.__name__}" for b in export.__mro__[1:-1] if hasattr(ticketing, b.__name__))
        yield from (f"{name} is a {b.__name__}" for b in export.__mro__[1:-2] if b.__module__ == "builtins")
        if issubclass(export, Exception):
            continue
        if name.endswith("Client"):
            yield from signature_facts(name, export.__init__)
        # Instance attributes, such as Ticket.token, are visible only in the constructors.
        for base in export.__mro__:
            if inspect.isfunction(constructor := vars(base).get("__init__")):
                stored = (i.argval for i in dis.get_instructions(constructor) if i.opname == "STORE_ATTR")
                yield from (f"{name}.{attribute}" for attribute in stored if not attribute.startswith("_"))
        for member, value in inspect.getmembers(export):
            if member in SPECIAL or not member.startswith("_"):
                yield f"{name}.{member}"
                if inspect.isfunction(value) and member not in SPECIAL:
                    yield from signature_facts(f"{name}.{member}", value)


def recording() -> bool:
    return bool(os.environ.get("TEST_BASELINE"))


class SurfaceTest(unittest.TestCase):
    def test_released_api_stays(self) -> None:
        today = set(facts())
        if recording():
            BASELINE.write_text("".join(f"{fact}\n" for fact in sorted(today)))
        released = BASELINE.read_text().splitlines()
        self.assertIn("Client.hold", released)
        self.assertEqual([fact for fact in released if fact not in today], [])

    def test_type_checkers_may_read_the_package(self) -> None:
        self.assertTrue(Path(ticketing.__file__).with_name("py.typed").exists())
