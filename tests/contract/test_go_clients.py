"""kafka-go and franz-go read topics that have retries, and batches which compaction has emptied or shortened."""

import pytest
from contract.go_clients import LIBRARIES, NoGoError, read_offsets, reader
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, ConfigResource, NewTopic, Producer, ShareConsumer, read
from klamm.deploy.local import LocalCluster
from klamm.testing import Kit

pytestmark = [pytest.mark.rules("53"), pytest.mark.timeout(1200)]  # the first build of the libraries takes minutes

COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": "3600000"}


@pytest.fixture(scope="module")
def cluster():
    try:
        reader()
    except NoGoError as error:
        pytest.skip(str(error))
    settings = {"offsets.topic.num.partitions": 1}
    with LocalCluster(1, 1, combined=True, spare=False, testing=True, bucket=True, settings=settings) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


def check_offsets(cluster, topic, expected):
    assert [record.offset for record in read(topic, bootstrap_servers=cluster.bootstrap_servers)] == expected
    for library in LIBRARIES:
        assert read_offsets(library, cluster.kafka_bootstrap_servers, topic, 0, expected[-1]) == expected, library


def send_and_retry(cluster, topic, retry_counts):
    """Sends a record for each count, which is followed by that many retries."""
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    kit = Kit(cluster)
    with (
        Producer(**servers) as producer,
        ShareConsumer(topic, group_id=topic, consumer_timeout_ms=WAIT_MS, **servers) as queue,
    ):
        for count in retry_counts:
            producer.send(topic, b"job").get(WAIT_S)
            for _ in range(count):
                next(queue).release(delay=30).get(WAIT_S)
                kit.time.advance(seconds=31)
            next(queue).accept().get(WAIT_S)


@pytest.mark.hole("empty-batches")
def test_retries_in_a_row_are_a_gap_also_without_their_ladder_and_in_the_bucket(cluster, admin):
    admin.ensure_queue("orders", partitions=1)
    send_and_retry(cluster, "orders", [2, 0])
    check_offsets(cluster, "orders", [0, 3])
    admin.delete_topics(["orders.delayed", "orders.ladder"])
    check_offsets(cluster, "orders", [0, 3])
    Kit(cluster).topic("orders").move_to_bucket()
    check_offsets(cluster, "orders", [0, 3])


@pytest.mark.hole("no-closing-marker")
def test_retries_at_the_end_give_the_program_nothing(cluster, admin):
    admin.ensure_queue("mails", partitions=1)
    send_and_retry(cluster, "mails", [0, 0, 2])
    check_offsets(cluster, "mails", [0, 1, 2])


@pytest.mark.parametrize("compression", [None, "gzip"])
def test_compaction_has_taken_the_end_of_a_segment_and_emptied_the_next_ones(cluster, admin, compression):
    topic = f"prices-{compression}"
    admin.create_topics([NewTopic(topic, 1, 1, topic_configs=COMPACTED | {"segment.bytes": "200"})])
    with Producer(
        bootstrap_servers=cluster.bootstrap_servers, compression_type=compression, linger_ms=60_000
    ) as sender:
        for keys in ("ab", "b", "b", "b", "c"):
            for key in keys:
                sender.send(topic, key.encode() * 50, key=key.encode())
            sender.flush()
    Kit(cluster).time.advance(hours=2)
    check_offsets(cluster, topic, [0, 4, 5])
    admin.alter_configs([ConfigResource("topic", topic, {"cleanup.policy": "delete"})])
    Kit(cluster).topic(topic).move_to_bucket()
    check_offsets(cluster, topic, [0, 4, 5])
