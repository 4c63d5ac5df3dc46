"""OffsetFetch for several groups: each has its own permission, and the response stays small."""

import asyncio
from typing import Any

import pytest
from harness.grpc_service import Call, grpc_service
from klamm.broker.access.client import Client
from klamm.broker.groups.group_request import CommittedOffset, OffsetFetchRequest, OffsetFetchResult
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset

NAMES = [str(number) for number in range(100)]


class Groups:
    """Each group has its own name as the offset of its partitions."""

    def __init__(self, partition_count: int) -> None:
        self._partitions = range(partition_count)
        self.fetched: list[str] = []

    async def fetch_offsets(self, request: OffsetFetchRequest) -> OffsetFetchResult:
        self.fetched.append(request.group_id)
        offset = Offset(int(request.group_id))
        offsets = (CommittedOffset("orders", number, offset, metadata="x" * 1000) for number in self._partitions)
        return OffsetFetchResult(ErrorCode.NONE, tuple(offsets))


def fetch(groups: Groups) -> pb.OffsetFetchResponse:
    request = pb.OffsetFetchRequest(group_id=NAMES[0], other_group_ids=NAMES[1:], all_partitions=True)
    call: Any = Call()
    return asyncio.run(grpc_service(groups=groups).OffsetFetch(request, call))


@pytest.mark.parametrize(("partition_count", "returned", "fetched"), [(1, 99, 100), (100, 2, 17), (300, 0, 1)])
def test_a_full_response_gets_no_further_groups(partition_count: int, returned: int, fetched: int) -> None:
    groups = Groups(partition_count)
    response = fetch(groups)
    offsets = {name: other.partitions[0].offset for name, other in response.other_groups.items()}
    assert offsets == {name: int(name) for name in NAMES[1 : 1 + returned]}
    assert (len(response.partitions), len(groups.fetched)) == (partition_count, fetched)


def test_each_group_needs_its_own_permission(monkeypatch: pytest.MonkeyPatch) -> None:
    refusal = ErrorCode.GROUP_AUTHORIZATION_FAILED
    monkeypatch.setattr(Client, "group_error", lambda _, __, name: refusal if name == "7" else ErrorCode.NONE)
    others = fetch(Groups(1)).other_groups
    assert others["7"] == pb.OffsetFetchResponse(error_code=refusal)
    assert others["8"].partitions[0].offset == 8
