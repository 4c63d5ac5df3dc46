"""The three APIs for the offsets of share groups, with a real coordinator that reaches no leader."""

from pathlib import Path
from typing import Any

from harness.kafka_listener import one_broker, run_as_a_broker_does, soon
from klamm.proto.errors import ErrorCode

NONE, UNKNOWN = ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_offsets_are_set_described_and_deleted_with_kafkas_errors(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, _):
            ask = broker.kafka.ask_async

            async def described(version: int, topics: Any) -> list[tuple[Any, ...]]:
                asked = [{"group_id": "g", "topics": topics}]
                (group,) = (await ask("describe_share_group_offsets", version, groups=asked)).groups
                assert group.error_code == NONE
                return [
                    (topic.topic_name, each.partition_index, each.start_offset, each.error_code)
                    for topic in group.topics
                    for each in topic.partitions
                ]

            await broker.create_topic("t", [1], [1])
            await broker.create_topic("__consumer_offsets")
            await soon(lambda: not isinstance(broker.groups.shard_of("g"), ErrorCode))
            named = [{"topic_name": "t", "partitions": [1, 0]}, {"topic_name": "none", "partitions": [0]}]
            assert await described(0, None) == []
            assert await described(1, named[1:]) == [("none", 0, -1, NONE)]
            names = [{"topic_name": "t"}, {"topic_name": "none"}]
            refused = await ask("delete_share_group_offsets", 0, group_id="g", topics=names)
            assert (refused.error_code, refused.responses) == (ErrorCode.GROUP_ID_NOT_FOUND, ())

            offsets = [{"partition_index": number, "start_offset": 7} for number in (0, 2)]
            topics = [{**name, "partitions": offsets} for name in names]
            altered = (await ask("alter_share_group_offsets", 0, group_id="g", topics=topics)).responses
            assert [[each.error_code for each in it.partitions] for it in altered] == [[NONE, UNKNOWN], [UNKNOWN] * 2]
            assert [each.topic_id for each in altered] == [broker.cluster.image.topics["t"].topic_id, None]
            assert await described(0, None) == [("t", 0, 7, NONE)]
            assert await described(1, named) == [("t", 1, -1, NONE), ("t", 0, 7, NONE), ("none", 0, -1, NONE)]

            deleted = (await ask("delete_share_group_offsets", 0, group_id="g", topics=names)).responses
            assert [(each.topic_name, each.error_code) for each in deleted] == [("t", NONE), ("none", UNKNOWN)]
            assert await described(1, None) == []

    run_as_a_broker_does(main())
