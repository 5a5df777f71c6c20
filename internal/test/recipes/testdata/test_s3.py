import io
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import boto3
import botocore.config
import botocore.exceptions
import pytest
from botocore.awsrequest import AWSPreparedRequest, AWSResponse
from botocore.httpsession import URLLib3Session
from urllib3 import HTTPResponse
from web import observer, until

ADDR, USER, PASSWORD = os.environ["S3_ADDR"], "tester", "password"
OLDER, NEWER = 1800000000000000001, 1800000000000000002  # the same double

# The page creates the client. It gets these settings, and none of the user's.
for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
    del os.environ[name]
os.environ.update(
    AWS_ENDPOINT_URL=f"http://{ADDR}",
    AWS_DEFAULT_REGION="us-east-1",
    AWS_ACCESS_KEY_ID=USER,
    AWS_SECRET_ACCESS_KEY=PASSWORD,
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    AWS_DEFAULTS_MODE="legacy",
    AWS_EC2_METADATA_DISABLED="true",
)


@pytest.fixture(scope="module", autouse=True)
def minio(tmp_path_factory):
    admin = boto3.client("s3")  # its failures must not use up the retry quota of the page's client

    def has_bucket():
        with suppress(botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            return admin.create_bucket(Bucket="reports")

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

assert s3.meta.endpoint_url == f"http://{ADDR}"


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


@contextmanager
def hook(event: str, handler: Callable[..., object]) -> Iterator[None]:
    s3.meta.events.register(event, handler)
    try:
        yield
    finally:
        s3.meta.events.unregister(event, handler)


def update_with_fault(key: str, fault: Callable[[AWSPreparedRequest], AWSResponse]) -> None:
    """Stores "new". The fault replaces the first attempt to send the last write."""
    faults = []

    def work(_: object) -> str:
        faults.append(fault)
        return "new"

    with hook("before-send.s3.PutObject", lambda request, **_: faults.pop()(request) if faults else None):
        update("reports", key, NEWER, work)


def test_lost_reply_is_not_a_stale_token() -> None:
    def lose_reply(request: AWSPreparedRequest) -> AWSResponse:
        assert URLLib3Session().send(request).status_code == 200
        raise botocore.exceptions.ConnectionClosedError(endpoint_url=request.url)

    with pytest.raises(botocore.exceptions.ConnectionClosedError):
        update_with_fault("lost", lose_reply)
    assert stored("lost") == "new"


def test_conflict_is_not_a_stale_token() -> None:
    def conflict(request: AWSPreparedRequest) -> AWSResponse:  # MinIO never sends it
        body = io.BytesIO(b"<Error><Code>ConditionalRequestConflict</Code></Error>")
        return AWSResponse(request.url, 409, {}, HTTPResponse(body, preload_content=False))

    update_with_fault("conflict", conflict)
    assert stored("conflict") == "new"


def test_fence_test_finds_a_store_that_ignores_if_match() -> None:
    def drop_condition(params: dict[str, object], **_: object) -> None:
        params.pop("IfMatch", None)

    with hook("before-parameter-build.s3.PutObject", drop_condition), pytest.raises(pytest.fail.Exception):
        test_fence(observer)
