"""Makes the calls of the conformance kit (docs/guide/write-a-client.md), with asyncio or with threads::

ticketing conform -- python tests/driver.py asyncio
ticketing conform -- python tests/driver.py threads
"""

from __future__ import annotations

import asyncio
import json
import ssl
import sys
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from dataclasses import asdict
from typing import Any

from ticketing import (
    AsyncClient,
    AsyncTicket,
    BusyError,
    Client,
    IndeterminateError,
    NotExecutedError,
    NotGrantedError,
    NotHeldError,
    Ticket,
    TicketingError,
    WaitTimeoutError,
)

Request = dict[str, Any]
Report = dict[str, Any]

REASONS: dict[type, str] = {WaitTimeoutError: "timeout", BusyError: "busy", NotHeldError: "not_held"}
CLASSES = {NotGrantedError: "not_granted", NotExecutedError: "not_executed", IndeterminateError: "indeterminate"}


def failed(error: TicketingError) -> Report:
    result = next((name for kind, name in CLASSES.items() if isinstance(error, kind)), "indeterminate")
    return {"result": result, "reason": REASONS.get(type(error), ""), "message": str(error)}


def settings(request: Request) -> dict[str, Any]:
    tls = ssl.create_default_context(cafile=request["ca"]) if "ca" in request else None
    return {"secret": request.get("secret"), "tls": tls, "name": request.get("name")}


def terms(request: Request) -> dict[str, Any]:
    return {
        name: request[name]
        for name in ("wait", "lease", "budget", "extend", "keep", "limit", "shared", "long_wait")
        if name in request
    }


def write(request: Request, report: Report) -> None:
    sys.stdout.write(json.dumps({"id": request["id"], **report}) + "\n")
    sys.stdout.flush()


class AsyncDriver:
    def __init__(self) -> None:
        self.client = AsyncClient("127.0.0.1:1")
        self.tickets: dict[int, AsyncTicket] = {}
        self.jobs: dict[int, AsyncExitStack] = {}
        self.calls: dict[int, asyncio.Task[None]] = {}

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        lines = asyncio.StreamReader(limit=1 << 20)
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
        while line := await lines.readline():
            request = json.loads(line)
            if request["do"] in ("open", "close", "cancel"):
                await self.control(request)
            else:
                self.calls[request["id"]] = loop.create_task(self.call(request))

    async def control(self, request: Request) -> None:
        if request["do"] == "cancel":
            self.calls[request["call"]].cancel()
        else:
            await self.client.close()
        if request["do"] == "open":
            self.client = AsyncClient(*request["addresses"], **settings(request))
        write(request, {"result": "ok", "extensions": True, "level": 2})

    async def call(self, request: Request) -> None:
        try:
            write(request, await self.result(request))
        except TicketingError as error:
            write(request, failed(error))
        except asyncio.CancelledError:
            write(request, {"result": "indeterminate", "message": "cancelled"})

    async def result(self, request: Request) -> Report:
        ticket = self.tickets.get(request.get("ticket", 0))
        if request["do"] == "hold":
            job = self.jobs[request["id"]] = AsyncExitStack()
            hold = self.client.hold(request["keys"], **terms(request))
            ticket = self.tickets[request["id"]] = await job.enter_async_context(hold)
            return {"result": "granted", "token": str(ticket.token)}
        if request["do"] == "release" and request.get("ticket") in self.jobs:
            await self.jobs[request["ticket"]].aclose()
            return {"result": "released"}
        if request["do"] == "inspect":
            return {"result": "ok", **asdict(await self.client.inspect(request["key"]))}
        if request["do"] == "run":
            async with self.client.lock_all(request["keys"], **terms(request)):
                return {"result": "ok"}
        if request["do"] == "acquire":
            acquire = self.client.acquire_set if "keys" in request else self.client.acquire
            ticket = self.tickets[request["id"]] = await acquire(
                request.get("keys") or request["key"], **terms(request)
            )
            return {"result": "granted", "token": str(ticket.token)}
        if request["do"] == "held" and ticket:
            return {"result": "held" if ticket.held else "not_held"}
        if request["do"] == "release":
            await (ticket.release() if ticket else self.client.release(request["key"], int(request["token"])))
            return {"result": "released", "confirmed": ticket is None or ticket.release_confirmed}
        return {"result": "unsupported"}


class ThreadDriver:
    def __init__(self) -> None:
        self.client = Client("127.0.0.1:1")
        self.tickets: dict[int, Ticket] = {}
        self.jobs: dict[int, ExitStack] = {}
        self.output = threading.Lock()

    def run(self) -> None:
        for line in sys.stdin:
            request = json.loads(line)
            if request["do"] in ("open", "close", "cancel"):
                self.report(request, self.control)
            else:
                threading.Thread(target=self.report, args=(request, self.result), daemon=True).start()

    def report(self, request: Request, act: Callable[[Request], Report]) -> None:
        try:
            report = act(request)
        except TicketingError as error:
            report = failed(error)
        with self.output:
            write(request, report)

    def control(self, request: Request) -> Report:
        if request["do"] == "cancel":
            return {"result": "unsupported"}  # a thread cannot be interrupted
        self.client.close()
        if request["do"] == "open":
            self.client = Client(*request["addresses"], **settings(request))
        return {"result": "ok", "extensions": True, "level": 2}

    def result(self, request: Request) -> Report:
        ticket = self.tickets.get(request.get("ticket", 0))
        if request["do"] == "hold":
            job = self.jobs[request["id"]] = ExitStack()
            hold = self.client.hold(request["keys"], **terms(request))
            ticket = self.tickets[request["id"]] = job.enter_context(hold)
            return {"result": "granted", "token": str(ticket.token)}
        if request["do"] == "release" and request.get("ticket") in self.jobs:
            self.jobs[request["ticket"]].close()
            return {"result": "released"}
        if request["do"] == "inspect":
            return {"result": "ok", **asdict(self.client.inspect(request["key"]))}
        if request["do"] == "run":
            with self.client.lock_all(request["keys"], **terms(request)):
                return {"result": "ok"}
        if request["do"] == "acquire":
            acquire = self.client.acquire_set if "keys" in request else self.client.acquire
            ticket = self.tickets[request["id"]] = acquire(request.get("keys") or request["key"], **terms(request))
            return {"result": "granted", "token": str(ticket.token)}
        if request["do"] == "held" and ticket:
            return {"result": "held" if ticket.held else "not_held"}
        if request["do"] == "release":
            if ticket:
                ticket.release()
            else:
                self.client.release(request["key"], int(request["token"]))
            return {"result": "released", "confirmed": ticket is None or ticket.release_confirmed}
        return {"result": "unsupported"}


if __name__ == "__main__":
    if sys.argv[1] == "asyncio":
        asyncio.run(AsyncDriver().run())
    else:
        ThreadDriver().run()
