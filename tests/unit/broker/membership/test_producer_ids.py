"""Blocks of producer ids: each id is given out once, also while the broker registers again."""

import pytest
from klamm.broker.membership.producer_ids import ProducerIds
from klamm.proto.command_pb2 import AllocateProducerIdsResult, Command, CommandResponse
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.identifiers import BrokerEpoch, BrokerId


class Controllers:
    """Controllers that refuse the first requests, and then give out blocks of two ids from 1,000 on."""

    def __init__(self, *refusals: ErrorCode) -> None:
        self._refusals = list(refusals)
        self._next = 1_000

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        if self._refusals:
            return CommandResponse(error_code=self._refusals.pop())
        block = AllocateProducerIdsResult(producer_id_start=self._next, producer_id_len=2)
        self._next += 2
        return CommandResponse(allocate_producer_ids=block)


@pytest.mark.parametrize("refusal", [ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED])
async def test_a_broker_that_is_registered_again_asks_for_patience(refusal: ErrorCode) -> None:
    ids = ProducerIds(BrokerId(1), lambda: BrokerEpoch(7), Controllers(refusal))
    with pytest.raises(KafkaError) as caught:
        await ids.next_id()
    assert caught.value.retriable
    assert await ids.next_id() == 1_000


@pytest.mark.rules("T25")
async def test_each_id_of_each_block_is_given_out_once() -> None:
    ids = ProducerIds(BrokerId(1), lambda: BrokerEpoch(7), Controllers())
    assert [await ids.next_id() for _ in range(5)] == [1_000, 1_001, 1_002, 1_003, 1_004]


async def test_an_answer_without_ids_gives_no_id() -> None:
    class Forgetful(Controllers):
        async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
            return CommandResponse()

    ids = ProducerIds(BrokerId(1), lambda: BrokerEpoch(7), Forgetful())
    for _ in range(2):
        with pytest.raises(KafkaError):
            await ids.next_id()
