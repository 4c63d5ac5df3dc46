"""kill -9 of leaders, coordinators and bootstrap brokers while each client produces and consumes in groups.

No acked record is lost or duplicated, every group continues, and committed offsets stay committed. One round kills one
broker of each kind; set KLAMM_CONTRACT_ROUNDS for many rounds.
"""

import os

import pytest
from confluent_kafka.admin import AdminClient
from contract.client_load import Load
from contract.kafka_clients import NEVER_FENCED_ALIVE
from harness.waiting import WAIT_S
from klamm.deploy.local import LocalCluster

ROUNDS = int(os.environ.get("KLAMM_CONTRACT_ROUNDS", "1"))

pytestmark = pytest.mark.timeout(120 + 60 * ROUNDS)


def coordinator_of(cluster: LocalCluster, group: str) -> int:
    admin = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap_servers})
    node: int = admin.describe_consumer_groups([group])[group].result(WAIT_S).coordinator.id
    return node


def test_brokers_are_killed_and_nobody_loses_anything() -> None:
    with (
        LocalCluster(brokers=3, controllers=3, controller_config=NEVER_FENCED_ALIVE) as cluster,
        Load(cluster) as load,
    ):
        load.wait_for_progress()
        for _ in range(ROUNDS):
            victims = (
                lambda: cluster.leader_of("python", 0) or 1,
                lambda: coordinator_of(cluster, "classic"),
                lambda: 1,  # the first of everybody's bootstrap servers
            )
            for victim in victims:
                load.wait_for_knowledge(3)
                killed = victim()
                cluster.kill(killed)
                load.wait_for_progress()
                cluster.start_node(killed)
                cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=WAIT_S, what="full ISRs")
        load.stop_and_check()
