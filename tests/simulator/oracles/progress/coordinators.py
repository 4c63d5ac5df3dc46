"""Progress of groups (rule 34) and of transactions (rule 35), wherever the partitions that they need can commit."""

from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from typing import Any, Final

from klamm.broker.coordination.keys import partition_of
from klamm.broker.coordination.shard import Shard, ShardState
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_request import GroupState, OffsetCommitRequest
from klamm.cluster.image import MetadataImage
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.identifiers import TopicIdPartition
from simulator.machine.process import Process, current_process
from simulator.oracles.hooks import Hooks
from simulator.oracles.progress.bounds import Bounds
from simulator.oracles.progress.health import Health
from simulator.oracles.progress.partitions import PartitionProgress, Writable
from simulator.oracles.progress.waits import NEVER, Wait
from simulator.oracles.sight import serving_server
from simulator.oracles.transactions.cluster import ClusterTransactions
from simulator.oracles.transactions.listening import STATE_TOPIC
from simulator.worlds.cluster import ClusterWorld

_AT_REST: Final = (GroupState.STABLE, GroupState.EMPTY, GroupState.DEAD)


class CoordinatorProgress:
    """Ask for its waits after those of the partitions."""

    def __init__(
        self,
        world: ClusterWorld,
        hooks: Hooks,
        health: Health,
        partitions: PartitionProgress,
        transactions: ClusterTransactions,
        bounds: Bounds,
    ) -> None:
        self._world, self._health, self._partitions, self._bounds = world, health, partitions, bounds
        self._transactions = transactions
        self._commits: dict[int, tuple[Process | None, str]] = {}  # without a response: where, and for which group
        self._numbers = count(1)
        hooks.around(GroupCoordinator, "commit_offsets", self._commit_offsets)

    async def _commit_offsets(
        self, commit: Callable[..., Awaitable[Any]], coordinator: GroupCoordinator, request: OffsetCommitRequest
    ) -> Any:
        number = next(self._numbers)
        self._commits[number] = (current_process.get(), request.group_id)
        try:
            return await commit(coordinator, request)
        finally:
            del self._commits[number]

    def waits(self, image: MetadataImage) -> Iterator[Wait]:
        """What the coordinators have yet to do."""
        for name, rule, of_shard in ((OFFSETS_TOPIC, 34, self._rebalances), (STATE_TOPIC, 35, self._transaction_ends)):
            topic = image.topics.get(name)
            for state in () if topic is None else topic.partitions:
                key = state.topic_id_partition
                if (partition := self._partitions.writable.get(key)) is None:
                    continue
                shard = self._shard(name, partition)
                if shard is not None and shard.state is ShardState.ACTIVE:
                    yield from of_shard(shard, key, image)
                else:
                    what = f"{partition.name} has no coordinator"
                    yield Wait(rule, what, self._bounds.load_s, self._partitions.ready_s((key,)))
        yield from self._offset_commits(image)
        yield from self._stable_offsets(image)

    def _shard(self, topic: str, partition: Writable) -> Shard[Any] | None:
        server = serving_server(self._world.brokers[partition.leader.host.broker_id])
        if server is None:
            return None
        coordinator = server.components.groups if topic == OFFSETS_TOPIC else server.components.transactions.coordinator
        return coordinator._shards.get(partition.state.partition)

    def _rebalances(self, shard: Shard[Any], key: TopicIdPartition, _: MetadataImage) -> Iterator[Wait]:
        for group_id, entry in shard.entries.items():
            if entry.machine.state not in _AT_REST:
                ready_s = max(self._partitions.ready_s((key,)), self._clients_ready_s())
                yield Wait(34, f"group {group_id} rebalances", self._bounds.rebalance_s, ready_s)

    def _clients_ready_s(self) -> float:
        """A member may ask any broker for metadata, so each must either be healthy or refuse connections."""
        health, since_s = self._health, self._health.clients_changed_s
        for node in self._world.brokers.values():
            since = health.since_s if node.running else health.unchanged_since_s
            for client in health.clients:
                if health.is_silent(client, node.host) or self._world.network.is_broken(node.host, client):
                    return NEVER
                since_s = max(since_s, since(client, node.host))
        return since_s

    def _offset_commits(self, image: MetadataImage) -> Iterator[Wait]:
        topic = image.topics.get(OFFSETS_TOPIC)
        for number, (process, group_id) in self._commits.items():
            if topic is None or process is None or not process.alive:
                continue
            key = topic.partitions[partition_of(group_id, len(topic.partitions))].topic_id_partition
            partition = self._partitions.writable.get(key)
            if partition is not None and self._world.brokers[partition.leader.host.broker_id].process is process:
                what = f"offset commit {number} of group {group_id} gets no response"
                yield Wait(34, what, self._bounds.offset_commit_s, self._partitions.ready_s((key,)))

    def _transaction_ends(self, shard: Shard[Any], key: TopicIdPartition, image: MetadataImage) -> Iterator[Wait]:
        for transactional_id, entry in shard.entries.items():
            found = entry.machine.described()
            if found is None or not found.state.startswith(("Ongoing", "Prepare")):
                continue
            what = f"{transactional_id} (epoch {found.producer_epoch}, begun at {found.started_ms}) stays {found.state}"
            if found.state == "Ongoing":
                yield Wait(35, what, found.timeout_ms / 1000 + self._bounds.abort_s, self._partitions.ready_s((key,)))
            else:
                yield Wait(35, what, self._bounds.transaction_end_s, self._all_ready_s(image))

    def _stable_offsets(self, image: MetadataImage) -> Iterator[Wait]:
        for name, state, leader, _ in self._partitions.writable.values():
            stable = leader.log.last_stable_offset(leader.high_watermark)
            if stable < leader.high_watermark and not self._transactions.may_lack_marker(state, leader, stable):
                what = f"the last stable offset of {name} stays at {stable}"
                yield Wait(35, what, self._bounds.stable_offset_s, self._all_ready_s(image))

    def _all_ready_s(self, image: MetadataImage) -> float:
        """Markers for one broker share requests, so any partition that cannot commit may hold up the others."""
        return self._partitions.ready_s(state.topic_id_partition for _, state in image.partitions())
