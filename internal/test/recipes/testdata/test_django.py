import asyncio
import tempfile
import threading
from collections.abc import Iterator
from http.client import HTTPResponse

import ticketing
from asgiref.sync import sync_to_async
from balance import committed_balance
from django.db import transaction
from django.db.models.signals import pre_save
from django.dispatch import receiver
from django.http import FileResponse, HttpResponse
from django.urls import path
from django_bank import add, app, locks, urlpatterns
from web import observer, serve, status, succeeds, until

reads = []
may_save, cancelled = threading.Event(), threading.Event()


@receiver(pre_save)
def pause_after_the_read(instance, **_):
    reads.append(instance)
    assert may_save.wait(60)


def rows() -> Iterator[bytes]:
    for _ in range(20):
        assert observer.inspect("export").holders
        yield b"x" * (1 << 20)


# EXAMPLE


@transaction.non_atomic_requests
async def watched(request, account_id):
    try:
        return await deposit_async(request, account_id)
    except asyncio.CancelledError:
        cancelled.set()
        raise


urlpatterns.append(path("watched/<int:account_id>", watched))
urlpatterns.append(path("export", export))
send = serve(app)


def test_two_deposits_leave_two_although_a_browser_leaves():
    with send("POST /watched/1"):
        until(lambda: reads)
    until(cancelled.is_set)
    second = send("POST /watched/1")
    until(lambda: len(reads) == 2 or observer.inspect("account-1").waiters)
    may_save.set()
    assert succeeds(second)
    assert committed_balance() == 2


def test_a_download_frees_its_key_before_the_browser_reads() -> None:
    with send("GET /export") as browser, HTTPResponse(browser) as reply:
        reply.begin()
        assert not observer.inspect("export").holders
        assert len(reply.read()) == 20 << 20


def test_busy_download() -> None:
    with observer.hold("export"):
        assert status(send("GET /export")) == 409
