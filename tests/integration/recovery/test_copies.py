"""A topic that is a copy, on a real cluster: large batches, Kafka's clients, and where operators see it."""

from urllib.request import urlopen

import grpc
import pytest
from harness.console_browser import browser
from harness.keyed_logs import keyed_batch
from harness.klamm_command import run_klamm
from harness.plain_records import PlainClient, error_of
from harness.waiting import WAIT_S, wait_for
from kafka import KafkaProducer
from kafka.errors import PolicyViolationError
from klamm.client import Admin, ConfigResource, Consumer, NewTopic, Producer, ShareConsumer
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.proto.copies import COPY_OF
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import filler
from klamm.proto.records_pb2 import NewRecord


def create(admin: Admin, topic: str, batches: bytes, start_offset: int) -> int:
    [created] = admin.create_topics([NewTopic(topic, 1, 3, topic_configs={COPY_OF: "source"})])
    return admin.append_copy(TopicPartition(topic, 0), created.topic_id, 0, batches, start_offset=start_offset)


def test_a_copy_can_be_read_and_verified_but_not_written(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    servers, pair = plain_cluster.bootstrap_servers, (b"k", b"v")
    batches = keyed_batch([pair] * 3, base_offset=10) + filler(15, 17, 0) + keyed_batch([pair], base_offset=20)
    with Admin(bootstrap_servers=servers) as admin:
        assert create(admin, fresh_topic, bytes(batches), 11) == 21
        admin.ensure_queue(fresh_topic, topics=[fresh_topic], delays=False)
    with ShareConsumer(fresh_topic, group_id=fresh_topic, bootstrap_servers=servers) as worker:
        for offset in (11, 12, 20):
            with next(worker) as job:
                assert job.record.offset == offset
    producer = KafkaProducer(bootstrap_servers=plain_cluster.kafka_bootstrap_servers)
    with pytest.raises(PolicyViolationError):
        producer.send(fresh_topic, b"new").get(WAIT_S)
    producer.close()
    for command in (("status",), ("topics", "describe", fresh_topic), ("verify", fresh_topic)):
        done = run_klamm(*command, environment={"KLAMM_BOOTSTRAP_SERVERS": servers}, is_known=True)
        assert done.returncode == 0 and ("read-only" in done.stdout + done.stderr or command[0] == "verify"), done


async def test_the_console_and_the_metrics_show_a_copy(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    def copies() -> float:
        lines = []
        for url in plain_cluster.metrics_urls:
            with urlopen(url, timeout=WAIT_S) as page:
                lines += [line for line in page if line.startswith(b"klamm_copy_partitions")]
        return sum(float(line.split()[-1]) for line in lines)

    async def pages(*paths: str) -> list[str]:
        visitors = Visitors({"bootstrap_servers": plain_cluster.bootstrap_servers}, None, with_login=False)
        async with browser(visitors) as client:
            try:
                await client.get(f"/?token={visitors.token}")
                return [(await client.get(path)).text for path in paths]
            finally:
                await visitors.close()

    before = copies()
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        producer = {"producer_id": 1, "producer_epoch": 0, "sequence": 0, "transactional": True}
        create(admin, fresh_topic, bytes(keyed_batch([(b"k", b"open")], base_offset=0, **producer)), 0)
        try:
            assert copies() == before + 1
            topic, topics, transactions = await pages(f"/topics/{fresh_topic}", "/topics", "/transactions")
            assert "klamm migrate promote" in topic and "read-only copy" in topics
            assert "the topic is a copy" in transactions
        finally:
            admin.delete_topics([fresh_topic])  # other tests expect no open transaction


def test_publish_is_refused_and_dead_letters_wait_for_the_promotion(
    plain_cluster: LocalCluster, fresh_topic: str
) -> None:
    servers, letters = plain_cluster.bootstrap_servers, f"dlq.{fresh_topic}"
    with Admin(bootstrap_servers=servers) as admin, PlainClient(servers.split(",")[0]) as plain:
        settings = {COPY_OF: "source", "errors.deadletterqueue.group.enable": "true"}
        admin.create_topics([NewTopic(letters, 1, 3, topic_configs=settings)])
        with pytest.raises(grpc.RpcError) as refused:
            plain.publish(letters, NewRecord(value=b"new"))
        assert error_of(refused.value) is ErrorCode.POLICY_VIOLATION
        admin.ensure_queue(fresh_topic, partitions=1, delays=False)
        with Producer(bootstrap_servers=servers) as producer:
            producer.send(fresh_topic, b"job").get()
        with ShareConsumer(fresh_topic, group_id=fresh_topic, bootstrap_servers=servers) as worker:
            next(worker).reject().get()
        name = TopicPartition(fresh_topic, 0)
        assert "read-only copy" in wait_for(lambda: admin.list_share_group_offsets(fresh_topic)[name].problem)
        assert not plain.read_all(letters)
        admin.alter_configs([ConfigResource("topic", letters, {COPY_OF: None})])
        assert len(wait_for(lambda: plain.read_all(letters))) == 1


def test_a_batch_above_the_limit_of_grpc_is_copied(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    value = bytes(40 << 20)
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        assert create(admin, fresh_topic, bytes(keyed_batch([(None, value)], base_offset=5)), 5) == 6
    with Consumer(
        fresh_topic, bootstrap_servers=plain_cluster.bootstrap_servers, auto_offset_reset="earliest"
    ) as reader:
        record = next(iter(reader))
    assert (record.offset, record.value == value) == (5, True)
