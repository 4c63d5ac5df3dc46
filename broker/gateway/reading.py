"""Read: the records of one partition, after a wait if there are none yet."""

from typing import Final

from ...proto.errors import InvalidRequestError
from ...proto.records_pb2 import ReadRequest, ReadResponse
from ..access.partitions import limit_wait
from ..peers.forwarder import Forwarder, TooLargeError
from ..peers.routing import Retries
from ..replication.partition_request import EARLIEST_TIMESTAMP
from .caller import Caller
from .memory import RESPONSE_BYTES, reserved

DEFAULT_RECORDS: Final = 100
RECORDS_MAX: Final = 10_000
_LEADER_TIMEOUT_MS: Final = 30_000


async def read(forwarder: Forwarder, caller: Caller, request: ReadRequest) -> ReadResponse:
    """Reads records for a client. Waiting for records takes no memory.

    :raises KafkaError: see `Forwarder.read`; or the request is not valid, or the client may not read the topic.
    :raises LoginError: the client's login has ended during a wait.
    """
    caller.check_readable(request.topic)
    if request.offset < EARLIEST_TIMESTAMP or request.max_records < 0:
        raise InvalidRequestError("offset must be -2 (the earliest), -1 (the latest) or more, max_records 0 or more")
    if request.read_committed and request.read_uncommitted:
        raise InvalidRequestError("read_committed and read_uncommitted cannot both be set")
    await forwarder.find_topic(request.topic)
    request.read_committed = not request.read_uncommitted
    request.max_records = min(request.max_records or DEFAULT_RECORDS, RECORDS_MAX)
    wait = Retries(limit_wait(request.max_wait_ms))
    while True:
        response = await _ask_leader(forwarder, caller, request, await caller.before_fetch(RESPONSE_BYTES))
        caller.check_login()
        caller.check_readable(request.topic)  # the client may have lost the permission during a wait (rule 29)
        if response.records and not caller.may_be_sent(response.ByteSize):
            response = ReadResponse(next_offset=response.records[0].offset, end_offset=response.end_offset)
        # Skip what is not for readers, so that an empty response means that the client has reached the end.
        has_skipped = request.offset < response.next_offset < response.end_offset
        if response.records or not (wait.left_ms or has_skipped):
            return response
        request.offset = response.next_offset
        if not has_skipped:
            await forwarder.wait_for_records(request, wait.left_ms, caller.view.partitions.requester)


async def _ask_leader(forwarder: Forwarder, caller: Caller, request: ReadRequest, max_bytes: int) -> ReadResponse:
    room_bytes = RESPONSE_BYTES
    while True:
        try:
            async with reserved(caller.memory, room_bytes):
                return await forwarder.read(
                    request,
                    max_bytes,
                    _LEADER_TIMEOUT_MS,
                    record_bytes_max=room_bytes,
                    requester=caller.view.partitions.requester,
                )
        except TooLargeError as error:
            room_bytes = error.size_bytes
