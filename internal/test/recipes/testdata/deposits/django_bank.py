"""The deposit service on Django. transactions_test.go describes its routes and variables."""

import os
from unittest import mock

import pymysql
import ticketing
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.db import connection, connections, models, transaction
from django.http import HttpResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin

if socket := os.getenv("MARIADB_SOCKET"):  # Django has a pool only for PostgreSQL
    pymysql.install_as_MySQLdb()
    database = {"ENGINE": "django.db.backends.mysql", "NAME": "bank", "HOST": socket}
    replica = {**database, "NAME": "replica"}
else:
    pool = {"min_size": int(os.environ["POOL_SIZE"])}
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "OPTIONS": {"pool": pool}}
    replica = {**database, "OPTIONS": {"options": "-c search_path=replica"}}
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=[f"{__name__}.Login"],
    DATABASES={"default": {**database, "ATOMIC_REQUESTS": True}, "replica": replica},
    DATABASE_ROUTERS=[f"{__name__}.Router"],
)


class Router:
    def db_for_read(self, model: type, **hints: object) -> str:
        return "replica"

    def db_for_write(self, model: type, **hints: object) -> str:
        return "default"


class Login(MiddlewareMixin):
    def process_request(self, request):
        with connection.cursor() as cursor:
            cursor.execute("SELECT id FROM login")
        request.account = Account.objects.using("default").get(id=1)


app = get_asgi_application()


class Account(models.Model):
    balance = models.BigIntegerField()

    class Meta:
        app_label = "bank"
        db_table = "account"


def fence(key, token):
    statements = os.environ["FENCE"].replace(":key", "%(key)s").replace(":token", "%(token)s")
    with connection.cursor() as cursor:
        for statement in statements.split(";"):
            cursor.execute(statement, {"key": key, "token": token})
        assert cursor.fetchone(), "stale token"


def enclosed(request, account_id):
    with mock.patch.object(connections["default"], "close"):  # that call is optional, and would fail the request by itself
        return deposit(request, account_id)


# EXAMPLE

urlpatterns = [
    path("deposit/<int:account_id>", deposit),
    path("enclosed/<int:account_id>", enclosed),
    path("balance/<int:id>", lambda request, id: HttpResponse(Account.objects.using("default").get(id=id).balance)),
]
