"""Records written through gRPC are read through Kafka's protocol, and the other way round."""

import pytest
from confluent_kafka import Consumer as ConfluentConsumer
from confluent_kafka import Producer as ConfluentProducer
from confluent_kafka import TopicPartition as ConfluentPartition
from contract.kafka_clients import read, read_confluent
from harness.metadata_everywhere import wait_until_known_everywhere
from harness.record_batches import YESTERDAY_MS
from harness.waiting import WAIT_MS, WAIT_S
from kafka import KafkaConsumer
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster

COUNT = 300


@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_from_grpc_to_kafka(plain_cluster: LocalCluster, name: str, compression: str) -> None:
    chosen = None if compression == "none" else compression
    with Producer(bootstrap_servers=plain_cluster.bootstrap_servers, compression_type=chosen) as producer:
        for number in range(COUNT):
            producer.send(name, b"%d" % number, key=b"k", headers=[("h", b"1")], timestamp_ms=YESTERDAY_MS)
    servers = plain_cluster.kafka_bootstrap_servers
    wanted = [b"%d" % number for number in range(COUNT)]
    reader = KafkaConsumer(name, bootstrap_servers=servers, auto_offset_reset="earliest")
    records = read(reader, COUNT)
    reader.close()
    assert [record.value for record in records] == wanted
    assert (records[0].key, records[0].timestamp, list(records[0].headers)) == (b"k", YESTERDAY_MS, [("h", b"1")])
    confluent = ConfluentConsumer({"bootstrap.servers": servers, "group.id": name})
    confluent.assign([ConfluentPartition(name, 0, 0)])
    assert [message.value() for message in read_confluent(confluent, COUNT)] == wanted
    confluent.close()


@pytest.mark.job("main-paths")
@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_from_kafka_to_grpc(plain_cluster: LocalCluster, name: str, compression: str) -> None:
    servers = plain_cluster.kafka_bootstrap_servers
    producer = ConfluentProducer({"bootstrap.servers": servers, "compression.type": compression})
    for number in range(COUNT):
        producer.produce(name, b"%d" % number, key=b"k", headers={"h": b"1"}, timestamp=YESTERDAY_MS)
    assert producer.flush(WAIT_S) == 0
    with Consumer(bootstrap_servers=plain_cluster.bootstrap_servers, consumer_timeout_ms=WAIT_MS) as consumer:
        consumer.assign([TopicPartition(name, 0)])
        consumer.seek(TopicPartition(name, 0), 0)
        records = [record for _, record in zip(range(COUNT), consumer, strict=False)]
    assert [record.value for record in records] == [b"%d" % number for number in range(COUNT)]
    assert (records[0].key, records[0].timestamp, list(records[0].headers)) == (b"k", YESTERDAY_MS, [("h", b"1")])


@pytest.mark.job("main-paths")
def test_topics_and_committed_offsets_are_the_same_behind_both(cluster: LocalCluster, name: str) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, 2)])
    wait_until_known_everywhere(cluster)
    options = {"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": name}
    confluent = ConfluentConsumer(options)
    assert len(confluent.list_topics(name, timeout=WAIT_S).topics[name].partitions) == 2
    confluent.commit(offsets=[ConfluentPartition(name, 1, 42)], asynchronous=False)
    confluent.close()
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id=name) as consumer:
        assert consumer.committed(TopicPartition(name, 1)) == 42
