"""Producer ids for this broker's clients, from blocks that the controller allocates to one broker each (KIP-730)."""

import asyncio
import uuid
from collections.abc import Callable
from typing import Final

from ...proto.command_pb2 import AllocateProducerIdsCommand, Command
from ...proto.errors import ErrorCode, error_for
from ...proto.identifiers import BrokerEpoch, BrokerId, ProducerEpoch, ProducerId
from .controller_client import ControllerClient

PRODUCER_EPOCH_MAX: Final = 32_767
_TIMEOUT_MS: Final = 10_000
_BEING_REGISTERED: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})
"""Errors that pass soon, because this broker is about to register again."""


class ProducerIds:
    """Assigns ids one by one, and requests the next block when the current one is used up.

    The unused ids of a block are lost when the broker stops, which does no harm, as ids have 63 bits.
    """

    def __init__(
        self,
        broker_id: BrokerId,
        broker_epoch: Callable[[], BrokerEpoch],
        controller: ControllerClient,
        timeout_factor: float = 1.0,
    ) -> None:
        self._broker_id = broker_id
        self._broker_epoch = broker_epoch
        self._controller = controller
        self._timeout_ms = int(_TIMEOUT_MS * timeout_factor)
        self._next = 0
        self._end = 0
        self._lock = asyncio.Lock()  # only one request for a block at a time, however many clients wait

    async def next_id(self) -> ProducerId:
        """Returns an id that no other producer has.

        :raises KafkaError: no new block could be allocated.
        """
        async with self._lock:
            if self._next >= self._end:
                await self._take_block()
            self._next += 1
            return ProducerId(self._next - 1)

    async def init(self, producer_id: int, producer_epoch: int) -> tuple[ProducerId, ProducerEpoch]:
        """Returns the id and epoch for a producer: a new id with epoch 0, or its current id with the next epoch
        (KIP-360).
        """
        if producer_id >= 0 and 0 <= producer_epoch < PRODUCER_EPOCH_MAX:
            return ProducerId(producer_id), ProducerEpoch(producer_epoch + 1)
        return await self.next_id(), ProducerEpoch(0)

    async def _take_block(self) -> None:
        request = AllocateProducerIdsCommand(broker_id=self._broker_id, broker_epoch=self._broker_epoch())
        command = Command(request_id=uuid.uuid4().bytes, allocate_producer_ids=request)
        response = await self._controller.submit(command, timeout_ms=self._timeout_ms)
        if response.error_code in _BEING_REGISTERED:
            raise error_for(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, response.error_message)  # clients retry after it
        if response.error_code:
            raise error_for(response.error_code, response.error_message)
        block = response.allocate_producer_ids
        if not block.producer_id_len:  # otherwise this broker would give out id 0, which another producer has
            raise error_for(ErrorCode.UNKNOWN_SERVER_ERROR, "the controllers have answered without producer ids")
        self._next = block.producer_id_start
        self._end = block.producer_id_start + block.producer_id_len
