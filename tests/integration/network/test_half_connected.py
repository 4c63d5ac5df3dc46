"""Brokers stay in service when the active controller loses its links or its connections to them."""

from pathlib import Path

import pytest
from harness.network.clients import CONFLUENT
from harness.network.cluster import Cluster
from harness.network.lab import NAME_SERVERS, NODES, Lab
from harness.network.traffic import Traffic
from harness.waiting import wait_for


@pytest.mark.rules("52")
def test_a_controller_that_loses_two_brokers_of_three_hands_over(tmp_path: Path) -> None:
    with (
        Lab(5) as lab,
        Cluster(lab, tmp_path, controllers=(3, 4, 5), brokers=(1, 2, 3), secure=True) as cluster,
        Traffic(cluster, CONFLUENT) as traffic,
    ):
        before = cluster.active_controller()
        with lab.break_links(before, (1, 2)):
            wait_for(lambda: cluster.active_controller() != before)
            cluster.wait_until_in_sync()
            traffic.wait_for_progress()
        traffic.check()


def test_nodes_connect_again_while_the_name_servers_are_down(tmp_path: Path) -> None:
    with (
        Lab(names=True) as lab,
        Cluster(lab, tmp_path, secure=True) as cluster,
        Traffic(cluster, CONFLUENT) as traffic,
    ):
        with lab.break_links(NODES, NAME_SERVERS):
            lab.forget(NODES, NODES, reset=True)
            traffic.wait_for_progress()
            cluster.create_topic("needs-the-controllers")
            cluster.wait_until_in_sync()
        traffic.check()
