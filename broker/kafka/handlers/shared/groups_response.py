"""Encodes responses that describe or list groups, one group at a time, because there may be any number of them."""

from collections.abc import Callable, Sequence

from .....node.process.time_slice import TimeSlice
from .....proto.errors import ErrorCode
from .....proto.kafka_types import NO_TAGS, WireWriter
from ...messages import encoded


async def encode_each[Group](
    groups: Sequence[Group],
    part_of: Callable[[Group], object],
    *,
    version: int,
    flexible: bool,
    has_throttle_time: bool = True,
    error: ErrorCode | None = None,
) -> bytes:
    """Encodes a response that consists of these groups and nothing else. `part_of` returns the part for one group.

    :param error: the error for the whole response, if the response has such a field.
    """
    result = WireWriter(flexible)
    time_slice = TimeSlice()
    if has_throttle_time:
        result.int32(0)
    if error is not None:
        result.int16(error)
    result.count(len(groups))
    for group in groups:
        result.raw(encoded(part_of(group), version))
        await time_slice.pause()
    result.tags(NO_TAGS)
    return result.getvalue()
