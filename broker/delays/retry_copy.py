"""The copy of a released job that waits in the ladder, and then returns to its topic for one share group. Pure.

Its last headers name its original and that group, and count its attempts. Users forward headers to new jobs, so these
count only in a batch with `RETRY_FLAG`, which Produce takes only from a restore.
"""

import re
from typing import Final, NamedTuple

from ...proto.errors import KafkaError
from ...proto.records.batch import Buffer, RecordBatchHeader
from ...proto.records.compression import records_of
from ...proto.records.scan import scan_records
from ...proto.records_pb2 import Record
from .ladder import body_of, sized

COPIES_MAX: Final = 1_000
"""How often one job may be copied.

A delay costs no attempt, so a worker could otherwise fill a topic that it may only read.
"""
BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest size of one copy. Decompressing more would block the event loop."""
_RECORDS_MAX: Final = 5_000
"""More than a step of a mover can have."""
_ORIGIN = "__delay.origin"
_COPIES = "__delay.copies"
_GROUP = "__delay.group"
_ATTEMPTS = "__delay.attempts"
_END: Final = re.compile(rb"\x20__delay\.attempts.(?P<attempts>\d{1,5})\x18deliverAfter.\d+\Z", re.DOTALL)
"""The last two headers of a copy. Each name and each value follows one byte with its length."""
_END_BYTES_MAX: Final = 64
_ORIGIN_NAME: Final = sized(_ORIGIN.encode())
_ORIGIN_VALUE: Final = re.compile(rb"(\d{1,9}):(\d{1,19}):(\d{1,19})")


class Origin(NamedTuple):
    """The record that a job was at first, however often it was copied since."""

    partition: int
    offset: int
    generation: int  # that of the queue's `RetryFence` when the job was last copied


class Copy(NamedTuple):
    """A record of a batch with `RETRY_FLAG`."""

    offset: int
    attempts: int | None  # None: it is for another group
    origin: Origin | None


def origin_of(job: Record, generation: int, *, is_retry: bool) -> Origin | None:
    """Returns the origin for the next copy of a job. It is unknown if the job is a copy that names none."""
    if not is_retry:
        return Origin(job.partition, job.offset, generation)
    values = [header.value for header in job.headers if header.key == _ORIGIN]
    match = _ORIGIN_VALUE.fullmatch(values[-1]) if values else None
    return None if match is None else Origin(int(match[1]), int(match[2]), generation)


def origin_in(records: bytes, start: int, end: int) -> Origin | None:
    """Returns the origin that the copy between these positions names."""
    name_at = records.rfind(_ORIGIN_NAME, start, end)
    match = _ORIGIN_VALUE.match(records, name_at + len(_ORIGIN_NAME) + 1, end) if name_at >= 0 else None
    return None if match is None else Origin(*map(int, match.groups()))


def retry_body(job: Record, group_id: str, attempts: int, due_ms: int, origin: Origin | None = None) -> bytes | None:
    """Encodes the copy. Returns None if the job has been copied too often."""
    headers = [(header.key, header.value if header.HasField("value") else None) for header in job.headers]
    digits = (dict(headers).get(_COPIES) or b"")[:9]
    copies = int(digits) + 1 if digits.isdigit() else 1
    if copies > COPIES_MAX:
        return None
    own = {_COPIES: b"%d" % copies, _GROUP: group_id.encode(), _ATTEMPTS: b"%d" % attempts}
    key = job.key if job.HasField("key") else None
    value = job.value if job.HasField("value") else None
    kept = [(name, content) for name, content in headers if name not in own and name != _ORIGIN]
    if origin is not None:
        kept.append((_ORIGIN, b"%d:%d:%d" % origin))
    return body_of(due_ms, key, value, [*kept, *own.items()])


def copies_in(batch: Buffer, header: RecordBatchHeader, group_id: str) -> list[Copy]:
    """Returns the copies in a flagged batch, as this group sees them."""
    own = sized(_GROUP.encode()) + sized(group_id.encode())
    copies = []
    try:
        records = records_of(bytes(batch), header, 2 * BYTES_MAX)
        for start, end, delta, _, _ in scan_records(records, min(header.record_count, _RECORDS_MAX)):
            match = _END.search(records, max(start, end - _END_BYTES_MAX), end)
            if match is not None and 0 <= delta <= header.last_offset_delta:
                is_own = records.endswith(own, start, match.start())
                attempts = int(match["attempts"]) if is_own else None
                copies.append(Copy(header.base_offset + delta, attempts, origin_in(records, start, end)))
    except KafkaError:
        return []  # no mover has written it, so its records are ordinary jobs
    return copies
