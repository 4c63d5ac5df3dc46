"""Consumers of a group share the partitions of a topic, and go on where the group has committed."""

import threading
from contextlib import suppress

from klamm.client import Admin, Consumer, NewTopic, Producer, TopicAlreadyExistsError

TOPIC, GROUP, PARTITIONS = "parcels", "depot", 4


def join_group():
    return Consumer(
        TOPIC,
        group_id=GROUP,
        enable_auto_commit=False,
        heartbeat_interval_ms=200,  # members learn of a rebalance by heartbeats; the default is 3 s
    )


def read(consumer, count):
    return [next(consumer).value.decode() for _ in range(count)]


def take_a_share(name, both_have_joined):
    with join_group() as consumer:
        while not 0 < len(consumer.assignment()) < PARTITIONS:
            consumer.poll(100)  # a member joins, and takes part in a rebalance, only while it polls
        print(f"{name} has partitions {sorted(assigned.partition for assigned in consumer.assignment())}\n", end="")
        both_have_joined.wait()


with Admin() as admin, suppress(TopicAlreadyExistsError):
    admin.create_topics([NewTopic(TOPIC, num_partitions=PARTITIONS)])

# 1. Each partition goes to one member of the group. In production, the members are separate processes.
barrier = threading.Barrier(2)
members = [threading.Thread(target=take_a_share, args=(name, barrier)) for name in ("Ada", "Grace")]
for member in members:
    member.start()
for member in members:
    member.join()

with Producer() as producer:
    for number in range(6):
        producer.send(TOPIC, f"parcel {number}".encode(), key=b"Vienna")  # one key: one partition, so in order

# 2. A commit stores the offset of the next record that the group should read.
with join_group() as consumer:
    print("read and committed:", read(consumer, 2))
    consumer.commit()
    print("read, not committed:", read(consumer, 2))

# 3. The next member begins at the commit, so two records are read again. This is "at least once".
with join_group() as consumer:
    print("the next member read:", read(consumer, 4))
    consumer.commit()
