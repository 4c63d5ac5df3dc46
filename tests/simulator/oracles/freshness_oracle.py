"""Checks that a broker's answers are not out of date: rules 15 and 21, at each fetch of records or committed offsets.

15  a replaced leader never answers a consumer with OFFSET_OUT_OF_RANGE for an offset that is committed
21  a group's fetched offsets are those last acked when the request was made, or later ones
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.replication.fetch import Reader
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import current_node_id

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class FreshnessOracle:
    """Wraps the methods that fetch committed offsets and records."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.around(GroupCoordinator, "fetch_offsets", self._fetch_offsets)
        hooks.after(Reader, "read", self._read)

    async def _fetch_offsets(self, fetch: Callable[..., Any], coordinator: GroupCoordinator, request: Any) -> Any:
        oracles, asked_s = self._oracles, self._oracles.now_s
        shard = coordinator._topic.partition_of(request.group_id)
        topic = oracles.metadata.image.topics.get(OFFSETS_TOPIC)
        response = await fetch(coordinator, request)
        if response.error is not ErrorCode.NONE or topic is None or shard is None:
            return response
        fetched_offsets = {
            TopicPartition(each.topic, each.partition): None if each.offset is None else int(each.offset)
            for each in response.offsets
            if each.error is ErrorCode.NONE
        }
        oracles.groups.offsets_fetched(
            f"broker {current_node_id()}",
            request.group_id,
            fetched_offsets,
            asked_s=asked_s,
            since_s=oracles.commits.of(topic.partitions[shard].topic_id_partition).promised_since_s,
            may_expire=oracles.clocks_are_far_off(),
        )
        return response

    def _read(self, outcomes: Any, reader: Reader, fetch: Any, *_client: Any, **_named: Any) -> None:
        for request, outcome in zip(fetch.partitions, outcomes, strict=True):
            if outcome.error is not ErrorCode.OFFSET_OUT_OF_RANGE:
                continue
            partition = reader._partitions.get(request.topic, request.partition)
            if partition is None or partition.leader is None or request.fetch_offset <= partition.log.log_end_offset:
                continue
            committed = self._oracles.commits.of(partition.topic_id_partition)
            known = not committed.given_up and committed.promised_since_s < 0
            if known and request.fetch_offset <= committed.end_offset:
                self._oracles.findings.report(
                    15,
                    f"broker {current_node_id()} told a reader of {partition} that offset {request.fetch_offset} is "
                    f"out of range, as its log ends at {partition.log.log_end_offset}; all below "
                    f"{committed.end_offset} is committed",
                )
