"""Builds with different rules run side by side and open each other's folders, and an upgrade gets finalized."""

import sys
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.waiting import wait_for
from klamm.client import Admin, ConfigResource, NewTopic, Producer, TopicPartition
from klamm.client.errors import InvalidConfigurationError, InvalidTopicError
from klamm.cluster.features import METADATA_VERSION
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.node_process import node_command
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster

SETTING = "stall.warning.ms"
WITHOUT_THE_SETTING = f"""
from klamm.controller.decisions import configs
configs.GROUP_CONFIG_KEYS = {{name: key for name, key in configs.GROUP_CONFIG_KEYS.items() if name != {SETTING!r}}}
"""
WITH_A_REFUSAL = """
from klamm.controller.decisions import topics
topics.topic_name_error = lambda name: "the name is reserved" if name.startswith("tmp") else None
"""
AT_THE_PREVIOUS_LEVEL = """
from klamm.controller import active_controller
active_controller.METADATA_VERSION -= 1
"""


def changed_command(change, spec, new_quorum):
    """The command line of a node that runs this code first."""
    command = node_command(spec, new_quorum=new_quorum)
    module, *arguments = command[command.index("-m") + 1 :]
    program = f"{change}\nimport runpy\nrunpy.run_module({module!r}, run_name='__main__', alter_sys=True)"
    return [sys.executable, "-P", "-c", program, *arguments]


def create_and_write(cluster, topic):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, 1, 3)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic, b"tea").get(30)


def set_for(cluster, group):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.alter_configs([ConfigResource("group", group, {SETTING: "60000"})])


def contents(cluster):
    """The end of each topic, and the groups that have the setting."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        ends = admin.list_offsets({TopicPartition(topic, 0): -1 for topic in admin.list_topics()})
        groups = set()
        for group in ("refused", "accepted"):
            [[entry]] = admin.describe_configs([ConfigResource("group", group, {SETTING: None})]).values()
            if entry.value == "60000":
                groups.add(group)
    return {name.topic: end.offset for name, end in ends.items()}, groups


def test_a_build_with_one_more_setting_and_one_more_refusal_runs_beside_one_without() -> None:
    builds = dict.fromkeys((1, 2, 3), WITHOUT_THE_SETTING)

    def command(spec, *, new_quorum):
        return changed_command(builds[spec.node_id], spec, new_quorum)

    def replace_node(node, build):
        builds[node] = build
        cluster.restart(node)
        cluster.wait_until(cluster.observer.quorum_is_caught_up)

    def active_node():
        return cluster.layout.node(cluster.wait_until(cluster.active_controller)).node_id

    with LocalCluster(3, 3, combined=True, command=command) as cluster:
        earlier = active_node()
        for node in builds.keys() - {earlier}:
            replace_node(node, WITH_A_REFUSAL)
        assert active_node() == earlier
        create_and_write(cluster, "tmp-accepted")
        with pytest.raises(InvalidConfigurationError):
            set_for(cluster, "refused")

        replace_node(earlier, WITHOUT_THE_SETTING)
        assert active_node() != earlier
        set_for(cluster, "accepted")
        with pytest.raises(InvalidTopicError, match="reserved"):
            create_and_write(cluster, "tmp-refused")
        create_and_write(cluster, "orders")

        for build in (WITH_A_REFUSAL, WITHOUT_THE_SETTING):
            cluster.stop()
            builds.update(dict.fromkeys(builds, build))
            cluster.start()
            assert contents(cluster) == ({"tmp-accepted": 1, "orders": 1}, {"accepted"})


def test_the_status_names_an_upgrade_that_is_not_finalized_until_klamm_up_does_it(tmp_path: Path) -> None:
    def command(spec, *, new_quorum):
        return changed_command(AT_THE_PREVIOUS_LEVEL, spec, new_quorum)

    def klamm(*arguments):
        done = run_klamm(*arguments, folder=tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    first = free_range(12)
    ports = {
        f"first_{kind}_port": first + 3 * step for step, kind in enumerate(("broker", "controller", "kafka", "http"))
    }
    folder = tmp_path / ".klamm"
    folder.mkdir(mode=0o700)
    cluster = StandingCluster.create(folder, ClusterPlan(combined=True, secure=True, **ports), command=command)
    try:
        cluster.start()
        assert "The upgrade is not finalized" in " ".join(klamm("status", "--wait", "--strict").split())
        cluster.stop(on_progress=print)
        assert f"Finalized the upgrade to metadata.version {METADATA_VERSION}" in klamm("up")
        assert "not finalized" not in " ".join(klamm("status", "--wait").split())
        wait_for(lambda: len(list(folder.rglob("metadata.snapshot"))) == 3)
    finally:
        klamm("down")
