"""Kills the leader of a partition while a producer writes to it, and checks that no record is lost or doubled.

It starts a cluster of its own, so that it kills none of your brokers.
"""

from klamm.client import Admin, Consumer, NewTopic, Producer
from klamm.testing import LocalCluster

TOPIC, COUNT = "readings", 20_000


def show(cluster):
    partition = cluster.partition(TOPIC, 0)
    print(f"leader: broker {partition.leader_id}, in-sync replicas: {sorted(partition.isr)}")


with LocalCluster(brokers=3, controllers=1, spare=False) as cluster:
    servers = cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic(TOPIC, 1, replication_factor=3, topic_configs={"min.insync.replicas": "2"})])
    leader = cluster.wait_until(lambda: cluster.leader_of(TOPIC, 0))
    show(cluster)

    # These two arguments are the defaults. With acks="all", a record counts as written only when all in-sync replicas
    # have it. With idempotence, the new leader recognizes a record that the producer sends again.
    with Producer(bootstrap_servers=servers, acks="all", enable_idempotence=True) as producer:
        deliveries = []
        for number in range(COUNT):
            deliveries.append(producer.send(TOPIC, str(number).encode()))
            if number == COUNT // 2:
                deliveries[0].get()  # by now some records are written, and later ones may be on their way
                cluster.kill(leader)  # SIGKILL: the broker has no time to hand over
                print(f"killed broker {leader}")
        # The program handles no error: the producer finds the new leader, and sends again what was not acknowledged.
        offsets = [delivery.get().offset for delivery in deliveries]
    print(f"{len(offsets)} records were acknowledged")
    show(cluster)

    numbers = []
    with Consumer(TOPIC, bootstrap_servers=servers, group_id="counter") as consumer:
        for record in consumer:
            numbers.append(int(record.value))
            if record.offset == offsets[-1]:
                break
    assert numbers == list(range(COUNT)), "records are lost, doubled or out of order"
    print(f"read {len(numbers)} records: each once, and in order")

    cluster.start_node(leader)  # it copies what it has missed, and is then in sync again
    cluster.wait_until(lambda: leader in cluster.partition(TOPIC, 0).isr)
    show(cluster)
