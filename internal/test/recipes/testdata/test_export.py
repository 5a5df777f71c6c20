"""A suite for the streamed export of frameworks.md. Each test has an event loop of its own."""

import contextlib
import unittest
from collections.abc import AsyncIterator

import httpx
import pytest
import ticketing
from fastapi import FastAPI, Response
from fastapi.responses import StreamingResponse
from fastapi.testclient import TestClient


async def rows() -> AsyncIterator[bytes]:
    yield b"row"


# EXAMPLE


def export_twice() -> None:
    with TestClient(app) as browser:
        assert [browser.get("/export").text for _ in range(2)] == ["row", "row"]


async def export_through_httpx() -> None:
    async with lifespan(app), httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://test") as browser:
        assert (await browser.get("/export")).text == "row"


@pytest.mark.parametrize("turn", range(2))
def test_with_a_test_client(turn: int) -> None:
    export_twice()


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
@pytest.mark.parametrize("turn", range(2))
async def test_with_httpx(anyio_backend: str, turn: int) -> None:
    await export_through_httpx()


class TestUnderUnittest(unittest.IsolatedAsyncioTestCase):
    def test_with_a_test_client(self) -> None:
        export_twice()

    async def test_with_httpx(self) -> None:
        await export_through_httpx()
