import asyncio
import threading

import ticketing
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import HttpResponse
from django.urls import path
from web import observer, serve, succeeds, until

balances, reads = [0], []
may_save, cancelled = threading.Event(), threading.Event()


def load_balance(account):
    reads.append(balances[-1])
    return reads[-1]


def save_balance(account, balance):
    may_save.wait(60)
    balances.append(balance)


# EXAMPLE


async def view(request, account):
    try:
        return await deposit(request, account)
    except asyncio.CancelledError:
        cancelled.set()
        raise


urlpatterns = [path("deposit/<int:account>", view)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["localhost"])


def test_two_deposits_leave_two_although_a_browser_leaves():
    send = serve(get_asgi_application())
    with send("POST /deposit/1"):
        until(lambda: reads)
    until(cancelled.is_set)
    second = send("POST /deposit/1")
    until(lambda: len(reads) == 2 or observer.inspect("account-1").waiters)
    may_save.set()
    assert succeeds(second)
    until(lambda: len(balances) == 3)
    assert balances[-1] == 2
