"""Members that use the classic protocol in a KIP-848 group. They subscribe to the topic `t`."""

from collections.abc import Iterable
from typing import Any

from harness import classic_groups
from harness.consumer_groups import GroupUnderTest
from klamm.broker.groups.group_request import JoinResult, SyncResult
from klamm.proto.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition


def subscription(owned: Iterable[int] = (), **fields: Any) -> bytes:
    partitions = tuple(TopicPartition("t", number) for number in owned)
    return ConsumerProtocolSubscription(**{"topics": ("t",), "owned_partitions": partitions} | fields).encode()


def join(test: GroupUnderTest, member_id: str = "", owned: Iterable[int] = (), **changes: Any) -> JoinResult:
    request = classic_groups.join(member_id, **{"protocols": (("range", subscription(owned)),)} | changes)
    ticket = test.new_ticket()
    test.carry_out(test.group.join(request, ticket, test.now_ms))
    result = test.responses.pop(ticket)
    assert isinstance(result, JoinResult)
    return result


def sync(test: GroupUnderTest, joined: JoinResult, **changes: Any) -> SyncResult:
    ticket = test.new_ticket()
    test.carry_out(test.group.sync(classic_groups.sync(joined, **changes), ticket, test.now_ms))
    result = test.responses.pop(ticket)
    assert isinstance(result, SyncResult)
    return result


def numbers(synced: SyncResult) -> list[int]:
    """Returns the numbers of the partitions that a member was assigned."""
    assert synced.error is ErrorCode.NONE, synced
    return [one.partition for one in ConsumerProtocolAssignment.decode(synced.assignment).partitions]
