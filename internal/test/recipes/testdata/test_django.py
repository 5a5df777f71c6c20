import asyncio
import threading

import pytest
import ticketing
from asgiref.sync import sync_to_async
from balance import committed_balance, reset_balance
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.db import connection, transaction
from django.http import HttpResponse
from django.urls import path
from web import observer, serve, succeeds, until

settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["localhost"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "ATOMIC_REQUESTS": True}},
)
reads = []
may_save, cancelled = threading.Event(), threading.Event()


@pytest.fixture(autouse=True)
def reset():
    reset_balance()
    reads.clear()
    may_save.set()


def load_balance(account):
    with connection.cursor() as cursor:
        reads.append(cursor.execute("SELECT balance FROM account WHERE id = %s", [account]).fetchone()[0])
    return reads[-1]


def save_balance(account, balance):
    assert may_save.wait(60)
    with connection.cursor() as cursor:
        cursor.execute("UPDATE account SET balance = %s WHERE id = %s", [balance, account])


# EXAMPLE


@transaction.non_atomic_requests
async def watched(request, account):
    try:
        return await deposit_async(request, account)
    except asyncio.CancelledError:
        cancelled.set()
        raise


urlpatterns = [
    path("sync/<int:account>", deposit),
    path("async/<int:account>", deposit_async),
    path("watched/<int:account>", watched),
    path("undecorated/<int:account>", lambda request, account: deposit(request, account)),
]
send = serve(get_asgi_application())


@pytest.mark.parametrize("view", ["sync", "async"])
def test_sixty_deposits_are_committed_before_their_releases(view):
    with observer.hold("account-1"):
        requests = [send(f"POST /{view}/1") for _ in range(60)]
        until(lambda: observer.inspect("account-1").waiters == 60)
    assert all(map(succeeds, requests))
    assert committed_balance() == 60


def test_a_transaction_around_the_hold_is_an_error():
    assert not succeeds(send("POST /undecorated/1"))
    assert not reads


def test_two_deposits_leave_two_although_a_browser_leaves():
    may_save.clear()
    with send("POST /watched/1"):
        until(lambda: reads)
    until(cancelled.is_set)
    second = send("POST /watched/1")
    until(lambda: len(reads) == 2 or observer.inspect("account-1").waiters)
    may_save.set()
    assert succeeds(second)
    assert committed_balance() == 2
