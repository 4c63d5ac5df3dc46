"""`klamm migrate` with tiered topics, from another Klamm and from Apache Kafka."""

import json
import os
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from benchmarks.apache_kafka import ApacheKafka, tiered_storage
from contract.kafka_tools import NoKafkaToolsError
from harness.migration import KafkaSide, migrate
from harness.samples import run_shell, sample
from harness.waiting import wait_for
from klamm.client import TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.kafka_client.client_settings import ClientSettings
from klamm.migration.source import Source

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(600)]

QUICK = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "200"}
SEGMENTS = {"segment.bytes": "1048576", "retention.ms": "-1"}
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "1"}
RECORDS = 60
RECORD_BYTES = 100_000
SIZE = pytest.approx(RECORDS * RECORD_BYTES, rel=0.2)


def one_node(*, bucket: bool) -> LocalCluster:
    return LocalCluster(1, 1, combined=True, spare=False, bucket=bucket, settings=QUICK)


def wait_for_history(servers: str, topic: str) -> None:
    """Waits until only the bucket has most of the records."""
    partition = TopicPartition(topic, 0)
    with closing(Source(ClientSettings.at(servers, {}))) as cluster:
        wait_for(lambda: len(cluster.history_offsets([partition])[partition]) >= RECORDS - 20)


@pytest.fixture(scope="module", params=["klamm", "kafka"])
def servers(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    if request.param == "klamm":
        with one_node(bucket=True) as cluster:
            yield cluster.kafka_bootstrap_servers
        return
    try:
        kafka = ApacheKafka(1, starts_quickly=True, settings=QUICK | tiered_storage(tmp_path_factory.mktemp("bucket")))
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    with closing(kafka):
        kafka.start()
        yield kafka.servers


@pytest.fixture(scope="module")
def source(servers: str) -> KafkaSide:
    side = KafkaSide(servers)
    for topic, settings in (("events", SEGMENTS | TIERED), ("plain", SEGMENTS)):
        side.create(topic, 1, settings)
        side.write(topic, [(None, os.urandom(RECORD_BYTES)) for _ in range(RECORDS)])
    wait_for_history(servers, "events")
    return side


def test_without_a_bucket_the_plan_counts_the_history_for_the_disks(source: KafkaSide) -> None:
    with one_node(bucket=False) as target:
        plan = partial(migrate, "plan", "--topic=events", source=source.servers, target=target.bootstrap_servers)
        planned = json.loads(plan("--json").stdout)
        assert planned["needed_bytes"] == SIZE
        assert any("events" in warning for warning in planned["warnings"])
        assert "bucket" in plan("--tier=1GB", exit_code=2).stderr


def test_copies_are_tiered_before_and_after_their_promotion(source: KafkaSide, tmp_path: Path) -> None:
    with one_node(bucket=True) as target:
        run = partial(migrate, source=source.servers, target=target.bootstrap_servers)
        planned = json.loads(run("plan", "--topic=events", "--json").stdout)
        assert planned["bucket_bytes"] == SIZE
        assert 0 < planned["needed_bytes"] < planned["bucket_bytes"] / 2
        run("copy", "--topic=events", "--once")
        wait_for_history(target.kafka_bootstrap_servers, "events")

        (tmp_path / "client.properties").write_text(f"bootstrap.servers={source.servers}\n")
        commands = sample("migration-tier", {"1GB": "1kB", "copy": "copy --once"})
        run_shell(commands, tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": target.bootstrap_servers})
        wait_for_history(target.kafka_bootstrap_servers, "plain")
        run("verify")
        run("promote", "--quiet-seconds=0", "*")

        for topic in ("events", "plain"):
            wait_for_history(target.kafka_bootstrap_servers, topic)
            assert KafkaSide(target.kafka_bootstrap_servers).read(topic) == source.read(topic)
