"""The common workload on tiered topics. Their disks keep only seconds, so most old records come from an S3 server."""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.proto.errors import KafkaError

from campaigns.bucket.checker import BucketChecker
from campaigns.chaos.campaign import CHAOS
from campaigns.clients.program import KLAMM
from campaigns.clients.workload import CLUSTER, PARTITIONS, TOPICS, ClientWorkload
from campaigns.faults.injector import Injection, Skipped
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import Overlapping
from campaigns.runner import Campaign

TIERED: Final = {"remote.storage.enable": "true", "local.retention.ms": "3000"}
_OLDEST_RECORDS: Final = 2_000
_SERVER: Final = "the S3 server"
_FROM_CHAOS: Final = ("kill-", "pause-", "rolling-restart", "add-and-remove-broker")


class TieredWorkload(ClientWorkload):
    segment_bytes = 32 << 10
    topic_settings = TIERED


def _pause_server(fault: Injection[TieredWorkload]) -> None:
    """Calls time out, and some of their puts and deletes take effect afterwards."""
    with fault.testbed.exclusive(_SERVER):
        fault.begin(_SERVER)
        fault.cluster.s3_server.pause()
        fault.wait()
        fault.cluster.s3_server.resume()


def _kill_server(fault: Injection[TieredWorkload]) -> None:
    with fault.testbed.exclusive(_SERVER):
        fault.begin(_SERVER)
        fault.cluster.s3_server.kill()
        fault.wait()
        fault.cluster.s3_server.start()


def _replace_broker(fault: Injection[TieredWorkload]) -> None:
    """A broker comes back with an empty disk. All others are up and in sync, so no record may be lost."""
    cluster, node = fault.cluster, fault.random.choice(fault.cluster.first_brokers)

    def is_in_sync() -> bool:
        partitions = cluster.partitions().values()
        return bool(partitions) and all(len(each.isr) == len(each.replicas) for each in partitions)

    with fault.testbed.claim(cluster.layout.brokers) as held:
        with suppress(WaitTimeoutError):
            cluster.wait_until(lambda: not held or is_in_sync(), timeout_s=15, what="all replicas")
        if not held or not is_in_sync():
            raise Skipped("some replicas are not in sync")
        fault.begin(node.name)
        cluster.kill(node)
        cluster.remove_data(node)
        cluster.spawn([node])


def _delete_topic(fault: Injection[TieredWorkload]) -> None:
    """Deletes a tiered topic during its uploads. None of its objects may stay."""
    name, connection = f"brief-{fault.planned.number}", fault.cluster.connection(KLAMM)
    fault.begin(name)
    with suppress(KafkaError), Admin(**connection) as admin, Producer(**connection) as producer:
        admin.create_topics([NewTopic(name, 1, 3, {}, {**TIERED, "segment.bytes": "2000", "retention.bytes": "20000"})])
        for _ in range(40):
            producer.send(name, b"x" * 1000).get(10)
            fault.testbed.ending.wait(fault.planned.duration_s / 40)
        admin.delete_topics([name])


def _read_from_the_beginning(fault: Injection[TieredWorkload]) -> None:
    """Each library reads the oldest records of all partitions, while the other faults go on."""
    try:
        ends = {topic: fault.cluster.high_watermarks(topic) for topic in TOPICS}
    except WaitTimeoutError as error:
        raise Skipped(str(error)) from None
    fault.begin("all libraries")
    oldest = [min(ends[topic][number], _OLDEST_RECORDS) for topic, number in PARTITIONS]
    fault.workload.report.problems += fault.workload.programs.read_all(oldest)


BUCKET: Final = Campaign(
    summary="tiered topics, while nodes and a real S3 server are killed and paused",
    cluster=replace(
        CLUSTER,
        broker_config={
            **CLUSTER.broker_config,
            "log.retention.check.interval.ms": "3000",
            "remote.log.backup.retention.ms": "0",  # otherwise the objects of deleted records would stay for a day
            "remote.log.storage.request.timeout.ms": "4000",
        },
        spare_brokers=2,
        start_attempts=20,
        has_bucket=True,
    ),
    workload=TieredWorkload,
    faults=(
        *(kind for kind in CHAOS.faults if kind.name.startswith(_FROM_CHAOS)),
        FaultKind("pause-s3", _pause_server, (1.0, 15.0), weight=2),
        FaultKind("kill-s3", _kill_server, (0.0, 10.0), weight=2),
        FaultKind("replace-broker", _replace_broker),
        FaultKind("delete-topic", _delete_topic, (2.0, 6.0)),
        FaultKind("read-from-the-beginning", _read_from_the_beginning),
    ),
    schedule=Overlapping(),
    checker=BucketChecker,
    minutes=2,
    workers=2,
    pace_ms=200,
)
