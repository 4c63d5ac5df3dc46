"""The settings of a bucket, and how its stores fail. test_object_stores.py tests real stores."""

import asyncio
import errno
import os
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, closing
from functools import partial, wraps
from pathlib import Path
from random import Random
from typing import Any

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.s3_servers import store_with
from klamm.base.bucket_url import BucketUrl
from klamm.broker.bucket.folder_store import FolderStore
from klamm.broker.bucket.store import BucketError, MissingObjectError, Store
from klamm.broker.settings.config import BrokerConfig
from klamm.proto.errors import KafkaConfigurationError

MINIMAL = {"node.id": "1", "log.dirs": "/data", "controller.quorum.bootstrap.servers": "127.0.0.1:9292"}
KEY_ID, SECRET = "AKIAHUNTER1", "aHVudGVyMg=="


def in_a_loop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))


def named(settings: dict[str, str]) -> dict[str, str]:
    return {f"remote.log.storage.{name}": value for name, value in settings.items()}


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("s3://my-bucket", ("s3", "my-bucket", "")),
        ("gs://b/some/prefix/", ("gs", "b", "some/prefix")),
        ("file:///a%20b/me@home/", ("file", "", "/a b/me@home")),
    ],
)
def test_the_parts_of_a_url(url: str, parts: tuple[str, str, str]) -> None:
    assert BucketUrl.parse(url) == parts


@pytest.mark.parametrize(
    "settings",
    [
        *({"url": url} for url in ("s3://id:hunter/2@b", "az://c?sig=hunter2", "/path", "file://path", "file:///")),
        *({"url": url} for url in ("https://b", "s3://", "s3://b/../c", "s3://b//c")),
        *(
            {"url": "s3://b", "endpoint": url}
            for url in ("https://id:hunter2@host", "host:9000", "https://h?a=hunter2")
        ),
        {"system.enable": "true"},
        {"system.enable": "false", "url": "s3://b"},
    ],
)
def test_wrong_settings_are_refused_without_showing_a_key(settings: dict[str, str]) -> None:
    with pytest.raises(KafkaConfigurationError, match=r"remote\.log\.storage\.") as raised:
        BrokerConfig.from_properties(MINIMAL | named(settings))
    assert "hunter" not in str(raised.value)


def test_kafkas_settings_are_accepted_beside_the_url_and_workers_get_the_bucket() -> None:
    settings = named({"url": "s3://b", "system.enable": "true", "manager.class.name": "A"})
    config = BrokerConfig.from_properties(MINIMAL | settings | {"rsm.config.a": "b", "num.workers": "2"})
    assert config.of_worker(config.worker_ids[0]).bucket == config.bucket


@in_a_loop
async def test_a_folder_that_is_missing_is_an_outage(tmp_path: Path) -> None:
    store = store_with(named({"url": (tmp_path / "gone").as_uri()}))
    for call in (store.put("a/b", b""), store.get("a/b"), store.delete("a/b"), anext(store.list("a/"))):
        with pytest.raises(BucketError, match="no folder") as raised:
            await call
        assert type(raised.value) is BucketError
    assert not os.listdir(tmp_path)


@in_a_loop
async def test_no_key_leads_out_of_the_folder(tmp_path: Path) -> None:
    with pytest.raises(BucketError, match="no valid key"):
        await store_with(named({"url": tmp_path.as_uri()})).get("a/../../b")


@in_a_loop
async def test_a_put_survives_a_power_failure_and_a_failed_one_leaves_nothing() -> None:
    class ShortReads(FakeFileSystem):
        def pread(self, descriptor: int, size: int, position: int, /) -> bytes:
            return super().pread(descriptor, min(size, 2), position)

    (disk := ShortReads()).make_folder("/bucket")
    disk.write_back()
    store = FolderStore(disk, "/bucket")
    disk.fail_next("sync", errno.ENOSPC)
    with pytest.raises(BucketError):
        await store.put("a/failed", b"12345")
    assert not disk.contents()
    await store.put("a/b/c", b"12345")
    disk.power_failure(Random(1))
    assert await store.get("a/b/c") == b"12345"


@in_a_loop
async def test_a_put_removes_what_a_crash_has_left_but_not_what_is_being_written(tmp_path: Path) -> None:
    (incoming := tmp_path / ".incoming").mkdir()
    for name in ("old", "new"):
        (incoming / name).touch()
    os.utime(incoming / "old", (0, 0))
    await store_with(named({"url": tmp_path.as_uri()})).put("a", b"")
    assert os.listdir(incoming) == ["new"]


@pytest.mark.job("slow")
@pytest.mark.parametrize("scheme", ["s3", "az", "gs"])
@pytest.mark.parametrize(
    ("status", "code", "expected"),
    [
        (403, "InvalidAccessKeyId", "403 InvalidAccessKeyId"),
        (400, "InvalidRequest</Code><Code>Put Object requests with Object Lock parameters", "AWS_CHECKSUM_ALGORITHM"),
        (404, "NoSuchBucket", "404 NoSuchBucket"),
        (404, "NoSuchKey", "is missing"),
        (0, "", "no answer"),
    ],
)
@in_a_loop
async def test_an_error_says_what_is_wrong_and_has_no_key(
    tmp_path: Path, scheme: str, status: int, code: str, expected: str
) -> None:
    """Amazon's S3 repeats the id of the key and the whole request in its errors."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        body = b"<Error><Code>%b</Code>%b</Error>" % (code.encode(), await reader.readuntil(b"\r\n\r\n"))
        if status:
            writer.write(b"HTTP/1.1 %d No\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))

    writers: list[asyncio.StreamWriter] = []
    keys = {
        "s3": f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n",
        "az": f"AZURE_STORAGE_ACCOUNT_NAME=me\nAZURE_STORAGE_SAS_KEY=sig={KEY_ID}\n",
        "gs": f"GOOGLE_BEARER_TOKEN={KEY_ID}\n",
    }
    (tmp_path / "keys").write_text(keys[scheme])
    server = await asyncio.start_server(answer, "127.0.0.1")
    settings = {"url": f"{scheme}://b", "endpoint": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"}
    settings |= {"credentials.location": str(tmp_path / "keys"), "request.timeout.ms": "30000" if status else "100"}
    try:
        with pytest.raises(BucketError, match=expected) as raised:
            await store_with(named(settings)).get("a")
    finally:
        for each in (server, *writers):
            each.close()
    assert isinstance(raised.value, MissingObjectError) == (code == "NoSuchKey")
    assert KEY_ID not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize(
    ("settings", "keys", "expected"),
    [
        ({"endpoint": "http://192.0.2.1"}, "AWS_ACCESS_KEY_ID=a", "allow.http"),
        ({}, SECRET, "one set of keys"),
        ({}, f"aws_access_key_id=a\n[other]\naws_access_key_id={KEY_ID}", "one set of keys"),
        ({"ssl.truststore.location": "/no/such.pem"}, "AWS_ACCESS_KEY_ID=a", "/no/such.pem"),
    ],
)
@in_a_loop
async def test_what_is_wrong_before_any_request(
    tmp_path: Path, settings: dict[str, str], keys: str, expected: str
) -> None:
    (tmp_path / "keys").write_text(keys)
    with pytest.raises(BucketError, match=expected):
        await store_with(named({"url": "s3://b", "credentials.location": str(tmp_path / "keys"), **settings})).get("a")


@asynccontextmanager
async def s3_that_answers(
    tmp_path: Path, respond: Callable[[bytes], Awaitable[tuple[int, bytes]]], keys: str = "", **settings: str
) -> AsyncIterator[Store]:
    """Yields a store whose server calls `respond` with the head of each request, for a status and a body."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            status, body = await respond(await reader.readuntil(b"\r\n\r\n"))
            headers = b"Connection: close\r\nContent-Length: %d" % len(body)
            writer.write(b"HTTP/1.1 %d Status\r\n%b\r\n\r\n%b" % (status, headers, body))

    (tmp_path / "keys").write_text(keys or f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
    server = await asyncio.start_server(answer, "127.0.0.1")
    settings |= {"url": "s3://b", "endpoint": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"}
    with closing(server):
        yield store_with(named(settings | {"credentials.location": str(tmp_path / "keys")}))


@pytest.mark.job("slow")
@in_a_loop
async def test_the_time_limit_of_a_listing_is_for_each_request(tmp_path: Path) -> None:
    empty_page = b"<ListBucketResult><NextContinuationToken>more</NextContinuationToken></ListBucketResult>"
    entry = b"<Contents><Key>a/b</Key><Size>3</Size><LastModified>2025-01-01T00:00:00Z</LastModified></Contents>"
    pages = [empty_page] * 12 + [b"<ListBucketResult>%b</ListBucketResult>" % entry]

    async def respond(_: bytes) -> tuple[int, bytes]:
        if not pages:
            await asyncio.Event().wait()
        await asyncio.sleep(0.1)
        return 200, pages.pop(0)

    async with s3_that_answers(tmp_path, respond, **{"request.timeout.ms": "1000"}) as store:
        assert [listed async for listed in store.list("a/")] == [("a/b", 3)]
        with pytest.raises(BucketError, match="no answer"):
            await anext(store.list("a/"))


@pytest.mark.parametrize(
    ("status", "body", "advice"),
    [
        (301, b"<Error><Code>PermanentRedirect</Code></Error>", ""),
        (400, b"<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>", " to eu-west-1"),
    ],
)
@pytest.mark.parametrize("source", ["setting", "file", "environment"])
@in_a_loop
async def test_a_wrong_region_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, status: int, body: bytes, advice: str
) -> None:
    async def respond(request: bytes) -> tuple[int, bytes]:
        return (status, body) if b"/us-west-2/s3/" in request else (403, b"")

    keys = f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n"
    if source == "file":
        keys += "AWS_REGION=us-west-2\n"
    elif source == "environment":
        monkeypatch.setenv("AWS_REGION", "us-west-2")
    settings = {"region": "us-west-2"} if source == "setting" else {}
    async with s3_that_answers(tmp_path, respond, keys, **settings) as store:
        for call in (partial(store.get, "a"), partial(anext, store.list("a/"))):
            with pytest.raises(BucketError, match=rf"region us-west-2; set remote\.log\.storage\.region{advice}$"):
                await call()


@pytest.mark.parametrize("line", ["{}={}\n", '{}="{}"\r\n', "{} = '{}'\n", "export {}={}\n"])
@in_a_loop
async def test_a_file_of_keys_may_be_written_as_for_a_shell(tmp_path: Path, line: str) -> None:
    requests = []

    async def respond(request: bytes) -> tuple[int, bytes]:
        requests.append(request.decode())
        return 204, b""

    values = {"ACCESS_KEY_ID": KEY_ID, "SECRET_ACCESS_KEY": SECRET, "SESSION_TOKEN": "a/b="}
    values["CREDENTIAL_EXPIRATION"] = "2040-01-01T00:00:00+00:00"
    keys = "".join(line.format(f"AWS_{name}", value) for name, value in values.items())
    async with s3_that_answers(tmp_path, respond, keys) as store:
        await store.delete("a")
    [request] = requests
    assert f"Credential={KEY_ID}/" in request
    assert "x-amz-security-token: a/b=\r\n" in request
