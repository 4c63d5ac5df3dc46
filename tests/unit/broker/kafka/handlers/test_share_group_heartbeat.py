"""What ShareGroupHeartbeat and Metadata tell a new member, depending on its library."""

from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

from harness.kafka_client import KafkaClient, part
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does, soon
from klamm.broker.groups.share.topic_aliases import alias_of
from klamm.proto.errors import ErrorCode

USUAL_INTERVAL = timedelta(milliseconds=250)


class Member:
    """Sends its subscription only when it joins or changes it."""

    def __init__(self, client: KafkaClient) -> None:
        self._client = client
        self.epoch = 0
        self.interval = timedelta()

    async def beat(self, *names: str) -> dict[UUID, tuple[int, ...]] | None:
        fields = {"member_id": "a", "member_epoch": self.epoch, "subscribed_topic_names": names or None}
        response = await self._client.call("share_group_heartbeat", 1, group_id="g", **fields)
        assert response.error_code == ErrorCode.NONE
        self.epoch, self.interval = response.member_epoch, response.heartbeat_interval
        assignment = response.assignment
        return assignment and {each.topic_id: each.partitions for each in assignment.topic_partitions}

    async def look_up(self, *topic_ids: UUID) -> list[tuple[Any, ...]]:
        asked = tuple(part("metadata", 13, "MetadataRequestTopic", topic_id=each, name=None) for each in topic_ids)
        response = await self._client.call("metadata", 13, topics=asked, include_topic_authorized_operations=False)
        return [(each.topic_id, each.name, each.error_code) for each in response.topics]


def run(folder: Path, library: str, scenario: Callable[[OneBroker, Member, UUID], Awaitable[None]]) -> None:
    """The scenario gets the id of the topic "t", which has two partitions."""

    async def main() -> None:
        async with one_broker(folder) as (broker, served), served.client() as client:
            await broker.create_topic("t", [1], [1])
            await broker.create_topic("__consumer_offsets")
            await soon(lambda: not isinstance(broker.groups.shard_of("g"), ErrorCode))
            await client.call("api_versions", 3, client_software_name=library, client_software_version="1")
            await scenario(broker, Member(client), broker.cluster.image.topics["t"].topic_id)

    run_as_a_broker_does(main())


def test_librdkafka_learns_its_topics_one_heartbeat_before_its_first_partitions(tmp_path: Path) -> None:
    async def scenario(_: OneBroker, member: Member, topic_id: UUID) -> None:
        for _join in range(2):  # the second one follows a lost response
            member.epoch = 0
            announced = await member.beat("t")
            assert announced
            assert topic_id not in announced
            assert member.epoch > 0  # or it would not leave the group
            assert timedelta() < member.interval < USUAL_INTERVAL / 10
            assert await member.look_up(*announced) == [(topic_id, "t", ErrorCode.NONE)]
            for _beat in range(2):  # likewise
                assert await member.beat() == {topic_id: (0, 1)}
                assert member.interval >= USUAL_INTERVAL

    run(tmp_path, "librdkafka", scenario)


def test_only_a_member_without_partitions_gets_aliases(tmp_path: Path) -> None:
    async def scenario(broker: OneBroker, member: Member, topic_id: UUID) -> None:
        assert await member.beat("later") == {}
        assert member.interval >= USUAL_INTERVAL
        await broker.create_topic("later")
        later_id = broker.cluster.image.topics["later"].topic_id
        assert await member.beat() == {alias_of(later_id): (0,)}
        assert await member.beat() == {later_id: (0,)}
        assert await member.beat("later", "t") == {later_id: (0,), topic_id: (0, 1)}

    run(tmp_path, "librdkafka", scenario)


def test_a_topic_that_is_added_right_after_the_aliases_gets_an_alias_too(tmp_path: Path) -> None:
    async def scenario(broker: OneBroker, member: Member, topic_id: UUID) -> None:
        assert await member.beat("later", "t") == {alias_of(topic_id): (0, 1)}
        await broker.create_topic("later")
        later_id = broker.cluster.image.topics["later"].topic_id
        assert await member.beat() == {alias_of(later_id): (0,), alias_of(topic_id): (0, 1)}
        assert await member.beat() == {later_id: (0,), topic_id: (0, 1)}

    run(tmp_path, "librdkafka", scenario)


def test_a_topic_is_described_once_and_an_unknown_id_stays_as_it_is(tmp_path: Path) -> None:
    async def scenario(_: OneBroker, member: Member, topic_id: UUID) -> None:
        unknown = uuid4()
        found = await member.look_up(alias_of(topic_id), topic_id, unknown)
        assert found == [(topic_id, "t", ErrorCode.NONE), (unknown, None, ErrorCode.UNKNOWN_TOPIC_ID)]

    run(tmp_path, "librdkafka", scenario)


def test_other_libraries_get_their_partitions_with_the_join_and_know_no_aliases(tmp_path: Path) -> None:
    async def scenario(_: OneBroker, member: Member, topic_id: UUID) -> None:
        assert await member.beat("t") == {topic_id: (0, 1)}
        assert await member.beat() is None
        assert await member.look_up(alias_of(topic_id)) == [(alias_of(topic_id), None, ErrorCode.UNKNOWN_TOPIC_ID)]

    run(tmp_path, "apache-kafka-java", scenario)
