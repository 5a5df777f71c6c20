import json
import os
import subprocess
from contextlib import suppress

import boto3
import botocore.exceptions
import pytest
import ticketing
from botocore.config import Config
from web import observer, until

ADDR, USER, PASSWORD = os.environ["S3_ADDR"], "tester", "password"
OLDER, NEWER = 1800000000000000001, 1800000000000000002  # the same double
s3 = boto3.client(
    "s3",
    endpoint_url=f"http://{ADDR}",
    region_name="us-east-1",
    aws_access_key_id=USER,
    aws_secret_access_key=PASSWORD,
    config=Config(proxies={}, defaults_mode="legacy", retries={"max_attempts": 0}),
)


@pytest.fixture(scope="module", autouse=True)
def minio(tmp_path_factory):
    def has_bucket():
        with suppress(botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            return s3.create_bucket(Bucket="reports")

    home = tmp_path_factory.mktemp("minio")
    settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": PASSWORD, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    command = ["minio", "server", "--quiet", "--address", ADDR, home / "data"]
    with subprocess.Popen(command, env={"PATH": os.environ["PATH"], "HOME": home, **settings}) as server:
        try:
            until(has_bucket)
            yield
        finally:
            server.kill()


@pytest.fixture
def locks():
    return observer


# EXAMPLE


def stored(key):
    return json.load(s3.get_object(Bucket="reports", Key=key)["Body"])["value"]


def test_holder_is_overtaken_during_its_work():
    def older_work(value):
        def newer_work(value):  # the older holder writes between the newer one's read and write
            with pytest.raises(StaleToken):
                update("reports", "stock", OLDER, lambda _: "stale")
            return value - 1

        update("reports", "stock", NEWER, newer_work)
        return "stale"

    update("reports", "stock", OLDER, lambda _: 10)
    with pytest.raises(StaleToken):
        update("reports", "stock", OLDER, older_work)
    update("reports", "stock", NEWER, lambda value: value - 1)
    assert stored("stock") == 8


@pytest.mark.parametrize("key", ["new", "existing"])
def test_refused_fence_reads_again(key):
    def older_holder_writes(**_):
        s3.meta.events.unregister("before-call.s3.PutObject", older_holder_writes)
        update("reports", key, OLDER, lambda _: 10)

    if key == "existing":
        update("reports", key, OLDER, lambda _: 0)
    s3.meta.events.register("before-call.s3.PutObject", older_holder_writes)
    update("reports", key, NEWER, lambda value: value + 1)
    assert stored(key) == 11
