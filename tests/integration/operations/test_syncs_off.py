"""The notice about brokers that do not sync."""

from harness.klamm_command import run_klamm
from klamm.client import Admin, ConfigResource
from klamm.testing import Kit, LocalCluster

SETTING = "log.flush.interval.messages"


def notices(admin: Admin) -> list[str]:
    return [notice.message for notice in admin.describe_cluster().problems.notices if notice.kind == "syncs_off"]


def flush_messages(admin: Admin, topic: str) -> str:
    [entries] = admin.describe_configs([ConfigResource("TOPIC", topic)]).values()
    return next(entry.value for entry in entries if entry.name == "flush.messages")


def test_the_status_names_a_file_that_turns_syncs_off() -> None:
    with (
        LocalCluster(1, 1, combined=True, settings={SETTING: 10_000}, spare=False) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        cluster.wait_until(lambda: notices(admin))
        done = run_klamm("status", "--strict", "--bootstrap-servers", cluster.bootstrap_servers)
        assert done.returncode == 0 and f"{SETTING}=10000" in done.stdout
        admin.alter_configs([ConfigResource("BROKER", "", {SETTING: "1"})])
        cluster.wait_until(lambda: not notices(admin))


def test_the_kit_turns_syncs_off_without_a_notice(klamm: Kit) -> None:
    klamm.topic("orders")
    with Admin(bootstrap_servers=klamm.grpc_bootstrap_servers) as admin:
        assert flush_messages(admin, "orders") == str(2**63 - 1)
        assert notices(admin) == []
