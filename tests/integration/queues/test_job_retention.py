"""Retention by time deletes finished jobs, and neither unfinished ones nor dead letters."""

import asyncio
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_MS
from klamm.client import Admin, ConfigResource, NewPartitions, Producer, ShareConsumer, TopicPartition
from klamm.operations.archive import restore as restoring
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.settings import read_topic_settings
from klamm.proto.queues import KEEPS_JOBS
from klamm.testing import Kit

pytestmark = pytest.mark.klamm(bucket=True, settings={"log.retention.check.interval.ms": 200})

DAY_MS = 86_400_000
TIERED = {"remote.storage.enable": True, "local.retention.ms": 3_600_000}


def texts(klamm: Kit, topic: str) -> list[str | None]:
    return [record.text for record in klamm.topic(topic).records()]


def settings_of(admin: Admin, topic: str) -> dict[str, str]:
    return admin._thread.run(read_topic_settings(admin._admin, topic))


def month_ago_ms() -> int:
    return int(1000 * time.time()) - 30 * DAY_MS


def wait_for_retention(klamm: Kit) -> None:
    """Waits until each broker has applied the retention of jobs since this call."""
    for _ in range(2):  # the first round may have begun earlier
        with Producer() as producer:
            for partition in range(3):
                producer.send("witness", b"old", partition=partition, timestamp_ms=month_ago_ms())
        klamm.wait_until(lambda: not texts(klamm, "witness"))


@pytest.fixture
def witness(klamm: Kit) -> None:
    klamm.topic("witness", partitions=3, settings={KEEPS_JOBS: True, "retention.ms": DAY_MS})


@pytest.mark.usefixtures("witness")
@pytest.mark.parametrize("settings", [{}, TIERED], ids=["on disk", "tiered"])
def test_retention_stops_at_the_oldest_job_of_any_queue(klamm: Kit, settings: dict[str, Any]) -> None:
    mails = klamm.topic("mails", settings={"retention.ms": DAY_MS, "segment.ms": 1, **settings})
    mailers = klamm.queue("mailers", "mails")
    klamm.queue("auditors", "mails")
    for number, text in enumerate(["the first", "second"]):  # a larger object is not merged with the next
        mails.seed([text], timestamp=month_ago_ms() + number * DAY_MS)
        if settings:
            mails.move_to_bucket()
    with Admin() as admin:
        admin.alter_share_group_offsets("mailers", {("mails", 0): 2})
        mails.move_leader()
        mailers.move_coordinator()
        wait_for_retention(klamm)
        assert texts(klamm, "mails") == ["the first", "second"]
        assert not mailers.progress()["mails", 0].is_expiring

        admin.alter_share_group_offsets("auditors", {("mails", 0): 1})
        klamm.wait_until(lambda: texts(klamm, "mails") == ["second"])
        admin.delete_share_groups(["auditors"])
        klamm.wait_until(lambda: not texts(klamm, "mails"))


@pytest.mark.usefixtures("witness")
def test_jobs_stay_in_a_partition_that_no_worker_has_seen(klamm: Kit) -> None:
    with Admin() as admin, Producer() as producer:
        admin.ensure_queue("mails", partitions=1)
        admin.create_partitions({"mails": NewPartitions(2)})
        producer.send("mails", b"job", partition=1, timestamp_ms=month_ago_ms()).get()
    wait_for_retention(klamm)
    assert texts(klamm, "mails") == ["job"]


def test_advanced_time_deletes_only_finished_jobs(klamm: Kit) -> None:
    klamm.queue("mails")
    klamm.topic("mails").seed(["bad"])
    with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS) as worker:
        next(worker).reject().get()
    klamm.queue("mails").wait_drained()
    klamm.topic("mails").seed(["waiting"])
    klamm.time.advance(days=400)
    assert (texts(klamm, "mails"), texts(klamm, "dlq.mails")) == (["waiting"], ["bad"])

    klamm.topic("mails", settings={"retention.bytes": 0})
    klamm.wait_until(lambda: not texts(klamm, "mails"))


@pytest.mark.parametrize(("days", "expected_ms"), [(30, -1), (None, -1), (3, 3 * DAY_MS)])
def test_the_setup_upgrades_a_queue_and_keeps_a_chosen_retention(
    klamm: Kit, days: int | None, expected_ms: int
) -> None:
    klamm.topic("mails", settings={"retention.ms": 14 * DAY_MS})
    klamm.topic("dlq.mails", settings={} if days is None else {"retention.ms": days * DAY_MS})
    assert run_klamm("queues", "setup", "mails", is_known=True).returncode == 0
    with Admin() as admin:
        klamm.wait_until(lambda: settings_of(admin, "mails")[KEEPS_JOBS] == "true")
        assert settings_of(admin, "dlq.mails")["retention.ms"] == str(expected_ms)

        admin.alter_configs([ConfigResource("topic", "dlq.mails", {"retention.ms": str(30 * DAY_MS)})])
        admin.ensure_queue("mails")
        klamm.topic("letters")
        assert run_klamm("queues", "setup", "mails", "--topic", "letters", is_known=True).returncode == 0
        assert settings_of(admin, "dlq.mails")["retention.ms"] == str(30 * DAY_MS)
        assert settings_of(admin, "mails")["retention.ms"] == str(14 * DAY_MS)


def test_the_setup_sets_no_retention_and_prints_the_command_for_one(klamm: Kit) -> None:
    klamm.topic("letters", settings={"retention.ms": -1})
    done = run_klamm("queues", "setup", "mails", "--topic", "mails", "--topic", "letters", is_known=True)
    with Admin() as admin:
        [entries] = admin.describe_configs([ConfigResource("topic", "mails", {"retention.ms": None})]).values()
    assert entries[0].source != "TOPIC"
    output = " ".join((done.stdout + done.stderr).split())
    assert "klamm topics alter letters --config retention.ms=14d" in output
    assert "klamm topics alter mails" not in output  # it inherits the kit's retention


def test_the_command_keeps_the_dead_letters_of_each_queue_of_a_topic(klamm: Kit) -> None:
    klamm.topic("mails", settings={"retention.ms": 14 * DAY_MS})
    for queue, settings in {"auditors": {"retention.ms": 30 * DAY_MS}, "mailers": {}, "indexers": {}}.items():
        klamm.topic(f"dlq.{queue}", settings=settings)
        done = run_klamm("queues", "setup", queue, "--topic", "mails", "--no-delays", is_known=True)
        assert done.stderr.count(f"dead_letters_kept topic='dlq.{queue}'") == 1
        with Admin() as admin:
            assert settings_of(admin, f"dlq.{queue}")["retention.ms"] == "-1"


def test_a_mark_that_was_turned_off_stays_off(klamm: Kit) -> None:
    klamm.topic("mails", settings={KEEPS_JOBS: False})
    with Admin() as admin:
        admin.ensure_queue("mails", delays=False)
        done = run_klamm("queues", "setup", "mails", "--no-delays", is_known=True)
        assert settings_of(admin, "mails")[KEEPS_JOBS] == "false"
    assert f"klamm topics alter mails --config {KEEPS_JOBS}=true" in done.stderr


def test_a_worker_does_not_hold_back_the_retention_of_a_topic(klamm: Kit) -> None:
    klamm.topic("clicks", settings={"retention.ms": DAY_MS}).seed(["read"])
    with ShareConsumer("clicks", group_id="trial", consumer_timeout_ms=WAIT_MS) as worker:
        next(worker).accept().get()
    klamm.topic("clicks").seed(["unread"])
    klamm.time.advance(days=2)
    assert not texts(klamm, "clicks")


def test_a_cluster_that_refuses_the_mark_gets_a_queue_and_a_warning(
    klamm: Kit, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("klamm.client.admin.queue_setup._MARK", {"klamm.of.a.later.level": "true"})
    with Admin() as admin:
        admin.ensure_queue("mails")
        assert list(admin.list_share_group_offsets("mails")) == [TopicPartition("mails", 0)]
    assert "klamm features upgrade" in caplog.text and "klamm queues setup mails --topic mails" in caplog.text


def test_a_restored_topic_has_no_retention_until_its_queues_are_back(
    klamm: Kit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    servers = klamm.grpc_bootstrap_servers
    klamm.queue("mails")
    klamm.topic("mails").seed(["job"], timestamp=month_ago_ms())
    asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    klamm.reset()
    klamm.topic("witness", partitions=3, settings={KEEPS_JOBS: True, "retention.ms": DAY_MS})
    restore_share_groups = restoring.restore_share_groups

    async def restore_late(*arguments: Any) -> Any:
        await asyncio.to_thread(wait_for_retention, klamm)
        return await restore_share_groups(*arguments)

    monkeypatch.setattr(restoring, "restore_share_groups", restore_late)
    asyncio.run(restoring.restore(tmp_path, bootstrap_servers=servers))
    klamm.topic("mails").seed(["new"])
    wait_for_retention(klamm)
    assert texts(klamm, "mails") == ["job", "new"]


@pytest.mark.parametrize("is_marked", [False, True], ids=["of the former setup", "with a chosen retention"])
def test_a_restore_keeps_the_jobs_and_dead_letters_of_a_queue_without_the_mark(
    klamm: Kit, tmp_path: Path, is_marked: bool
) -> None:
    servers = klamm.grpc_bootstrap_servers
    klamm.queue("mails")
    for topic in ("mails", "clicks"):
        klamm.topic(topic, settings={"retention.ms": 14 * DAY_MS})
    klamm.topic("mails").seed(["job"], timestamp=month_ago_ms())
    klamm.topic("dlq.mails", settings={"retention.ms": 30 * DAY_MS})
    asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    if not is_marked:
        manifest = Archive(tmp_path).read()
        topics = [
            replace(topic, settings={name: value for name, value in topic.settings.items() if name != KEEPS_JOBS})
            for topic in manifest.topics
        ]
        Archive(tmp_path).write(replace(manifest, topics=topics))
    klamm.reset()
    klamm.topic("witness", partitions=3, settings={KEEPS_JOBS: True, "retention.ms": DAY_MS})

    asyncio.run(restoring.restore(tmp_path, bootstrap_servers=servers))
    wait_for_retention(klamm)
    with Admin() as admin:
        assert [settings_of(admin, topic)[KEEPS_JOBS] for topic in ("mails", "clicks")] == ["true", "false"]
        assert settings_of(admin, "dlq.mails")["retention.ms"] == str(30 * DAY_MS if is_marked else -1)
    assert texts(klamm, "mails") == ["job"]
