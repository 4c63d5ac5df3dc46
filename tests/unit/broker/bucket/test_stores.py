"""The settings of a bucket, and how its stores fail. test_object_stores.py tests real stores."""

from __future__ import annotations

import asyncio
import errno
import os
import traceback
from collections.abc import Callable, Coroutine
from functools import wraps
from pathlib import Path
from random import Random
from typing import Any

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.s3_servers import store_with
from klamm.broker.bucket.folder_store import FolderStore
from klamm.broker.bucket.store import BucketError, MissingObjectError
from klamm.broker.config import BrokerConfig
from klamm.proto.bucket_url import BucketUrl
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
async def test_a_put_survives_a_power_cut_and_a_failed_one_leaves_nothing() -> None:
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
    disk.power_cut(Random(1))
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
