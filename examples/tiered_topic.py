"""Keeps a topic's history in a bucket, writes on while the bucket is down, and restores the cluster from it.

It starts a test cluster of its own, whose bucket is a temporary folder. In production it would be s3://... instead.
"""

from klamm.client import Admin, NewTopic, Producer, TopicPartition, read
from klamm.testing import Kit

EVENTS = TopicPartition("events", 0)
# The disks keep an hour, and the bucket keeps everything. A test cluster's default is Kafka's week.
SETTINGS = {"remote.storage.enable": "true", "local.retention.ms": "3600000", "retention.ms": "-1"}


def write(servers, numbers):
    with Producer(bootstrap_servers=servers) as producer:
        for delivery in [producer.send("events", str(number).encode()) for number in numbers]:
            delivery.get()


def read_numbers(servers):
    """Reads from the start. A reader does not know which records come from the bucket."""
    return [int(record.value) for record in read("events", bootstrap_servers=servers)]


with Kit(bucket=True, spare=False) as klamm:
    servers = klamm.grpc_bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic("events", 1, replication_factor=3, topic_configs=SETTINGS)])
        write(servers, range(1000))
        klamm.time.advance(days=30)  # a test cluster need not wait for the hour to pass
        tiers = admin.describe_tiers([EVENTS])[EVENTS]
        print(f"the topic starts at offset {tiers.start_offset}, and the disks at {tiers.local_start_offset}")

    with klamm.bucket.down():
        write(servers, range(1000, 1010))
        print("wrote 10 records while the bucket was down")

    assert read_numbers(servers) == list(range(1010))
    print("read 1010 records from the bucket and the disks")

    klamm.restore_from_bucket()  # deletes the data of all nodes, and runs `klamm restore`
    assert read_numbers(servers) == list(range(1010))
    print("read 1010 records after all disks were lost")
