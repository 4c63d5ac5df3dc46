"""Moves replicas between the disks of their brokers (KIP-113)."""

import time
from collections.abc import Mapping
from posixpath import normpath
from typing import TYPE_CHECKING, Final

from ..proto.errors import KafkaError, LogDirNotFoundError, ReplicaNotAvailableError
from ..proto.identifiers import TopicPartition

if TYPE_CHECKING:
    from ..client.admin import Admin

DiskPlan = Mapping[int, Mapping[TopicPartition, str]]
"""By broker: the log directory that each of these replicas should be in."""

_LOOK_AGAIN_SECONDS: Final = 0.25


def begin_disk_moves(admin: Admin, plan: DiskPlan, *, before_reassignment: bool = False) -> None:
    """Asks the brokers. `before_reassignment`: they need not have the replicas yet, and create them in their places.

    :raises KafkaError: a broker has refused a replica; the others are moving
    """
    refusals: list[KafkaError] = []
    for broker_id, log_dirs in plan.items():
        for name, error in admin.alter_replica_log_dirs(broker_id, log_dirs).items():
            if error is not None and not (before_reassignment and isinstance(error, ReplicaNotAvailableError)):
                refusals.append(type(error)(f"{name} cannot move to {log_dirs[name]}: {_why(error, broker_id)}"))
    if refusals:
        raise refusals[0]


def _why(error: KafkaError, broker_id: int) -> str:
    if isinstance(error, ReplicaNotAvailableError):
        return f"broker {broker_id} has no log of it"
    if isinstance(error, LogDirNotFoundError):
        return f"broker {broker_id} has no such log directory; see `klamm broker disks`"
    return f"one of the two disks of broker {broker_id} has failed, or this one lacks the space"


def wait_for_disk_moves(admin: Admin, plan: DiskPlan) -> None:
    """Returns when every replica is in its place. It also waits for brokers that are down, because they resume later.

    :raises KafkaError: a move was cancelled, or has failed
    """
    left = [(broker_id, name, normpath(path)) for broker_id, paths in plan.items() for name, path in paths.items()]
    while True:
        described = admin.describe_log_dirs()
        folders = {
            (broker_id, log_dir.path): log_dir for broker_id, log_dirs in described.items() for log_dir in log_dirs
        }
        waiting = []
        for broker_id, name, path in left:
            folder = folders.get((broker_id, path))
            if broker_id not in described or (folder is not None and name in folder.future_sizes):
                waiting.append((broker_id, name, path))
            elif folder is None or name not in folder.log_sizes:
                raise KafkaError(
                    f"{name} has not moved to {path}; see `log_not_moved` in the log of broker {broker_id}"
                )
        if not (left := waiting):
            return
        time.sleep(_LOOK_AGAIN_SECONDS)
