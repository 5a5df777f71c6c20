import asyncio
import threading

from asgiref.sync import sync_to_async
from balance import committed_balance
from django.db import transaction
from django.db.models.signals import pre_save
from django.dispatch import receiver
from django.http import HttpResponse
from django.urls import path
from django_bank import add, app, urlpatterns
from web import observer, serve, succeeds, until

reads = []
may_save, cancelled = threading.Event(), threading.Event()


@receiver(pre_save)
def pause_after_the_read(instance, **_):
    reads.append(instance)
    assert may_save.wait(60)


# EXAMPLE


@transaction.non_atomic_requests
async def watched(request, account_id):
    try:
        return await deposit_async(request, account_id)
    except asyncio.CancelledError:
        cancelled.set()
        raise


urlpatterns.append(path("watched/<int:account_id>", watched))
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
