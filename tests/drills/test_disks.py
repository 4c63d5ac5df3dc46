"""Disks fill up or damage records, and the bucket fails."""

import os

from drills.drill import Drill
from harness.small_disks import on_small_disk, skip_without_small_disks
from klamm.cli.demo.faults import flip_bit


def test_a_disk_fills_up() -> None:
    skip_without_small_disks()
    with Drill(command=on_small_disk, combined=False, settings={"log.min.free.bytes": 300_000}) as drill:
        # Only the broker's process sees its disk.
        folder = f"/proc/{drill.cluster.pid_of(1)}/root{drill.cluster.layout.node(1).data_folder}"

        def leave_free(size_bytes: int) -> None:
            space = os.statvfs(folder)
            with open(f"{folder}/ballast", "ab") as ballast:
                ballast.write(bytes(space.f_bavail * space.f_frsize - size_bytes))

        leave_free(1_000_000)
        drill.expect_problem("disk_fills_up", "warning", status="broker-1", page="free space", is_healthy=True)
        leave_free(200_000)
        drill.expect_problem("disk_is_full", "critical", status="broker-1", page="accepts writes again")


def test_damage_is_repaired_from_another_replica() -> None:
    with Drill(brokers=2) as drill:
        write_and_damage(drill, replicas=2)
        drill.expect_problem(
            "repaired", "warning", status="orders-0 on broker-1", page="from another replica", is_healthy=True
        )


def test_the_only_replica_is_damaged() -> None:
    with Drill() as drill:
        write_and_damage(drill, replicas=1)
        drill.expect_problem("unrepairable", "critical", status="cannot be read", page="discard")


def write_and_damage(drill: Drill, *, replicas: int) -> None:
    orders = drill.kit.topic("orders", replicas=replicas)
    for value in ("tea", "milk", "honey"):
        orders.seed([value])
    flip_bit(drill.cluster.layout.node(1).data_folder / "orders-0")
    drill.klamm("verify")  # otherwise, only the next reader or the scrub would find it


def test_the_bucket_is_down() -> None:
    with Drill(bucket=True, testing=True) as drill, drill.kit.bucket.down():
        drill.expect_problem("bucket_unavailable", "warning", status="cannot use its bucket", page="bucket")
