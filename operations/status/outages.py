"""Says what clients cannot do in a cluster now, and which nodes must come back.

Unlike `ClusterStatus.problems`, it is silent about failures that clients do not notice.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from typing import Final

from ...base.wording import partition_list
from ...client.structs import ClusterInfo, PartitionInfo
from .cluster_status import RUNNING
from .health import is_majority, is_under_min_isr

REACHABLE: Final = "reachable"
"""The state of a controller that the active one reaches, if nothing is known about its process."""
_NO_CONTROLLER: Final = "no failed leader is replaced, no topic can be created, and producers may have to wait"


def outages(
    cluster: ClusterInfo,
    partitions: Sequence[PartitionInfo],
    controllers: Mapping[int, str | None],
    combined: Collection[int] = (),
) -> list[str]:
    """Returns a sentence for each thing that clients cannot do.

    :param controllers: the state of each controller's process, or whether it is `REACHABLE`; empty if unknown
    :param combined: the ids for which a broker and a controller are one process
    """
    # Without an active controller the metadata is stale, so it says nothing reliable about partitions.
    if lost := _lost_quorum(cluster, controllers, combined):
        return [lost]
    return list(_partition_outages(partitions, {broker.broker_id for broker in cluster.brokers if not broker.fenced}))


def _lost_quorum(cluster: ClusterInfo, controllers: Mapping[int, str | None], combined: Collection[int]) -> str | None:
    gone = {node_id for node_id, state in controllers.items() if state not in (RUNNING, REACHABLE)}
    count = len(controllers)
    available = count - len(gone)
    if gone and not is_majority(available, count):
        names = _any_of("node" if gone.issubset(combined) else "controller", gone)
        verb = "is" if available == 1 else "are"
        left = f"only {available} of {count} controllers {verb}" if available else "no controller is"
        return f"Bring back {names}: {left} available, so {_NO_CONTROLLER}."
    if cluster.quorum is not None and cluster.controller_id is None:
        return f"No controller is active, so {_NO_CONTROLLER}. Wait for an election, or restart controllers that hang."
    return None


def _partition_outages(partitions: Sequence[PartitionInfo], alive: Set[int]) -> Iterator[str]:
    leaderless = [partition for partition in partitions if partition.leader is None]
    electable = {broker for info in leaderless for broker in info.isr or info.eligible_leader_replicas or info.replicas}
    if missing := electable - alive:
        yield (
            f"Bring back {_any_of('broker', missing)}: nobody can write to {_names(leaderless)} or read from there, "
            "because there is no leader."
        )
    too_few = [partition for partition in partitions if is_under_min_isr(partition)]
    if missing := {broker for partition in too_few for broker in partition.replicas} - alive:
        yield (
            f"Bring back {_any_of('broker', missing)}: producers with acks=all cannot write to {_names(too_few)}, "
            "because fewer replicas are in sync than min.insync.replicas requires."
        )


def _names(partitions: Iterable[PartitionInfo]) -> str:
    return partition_list([f"{info.topic}-{info.partition}" for info in partitions])


def _any_of(what: str, numbers: Iterable[int]) -> str:
    """Returns a phrase such as "broker 2 or 3"."""
    return f"{what} {' or '.join(map(str, sorted(numbers)))}"
