"""The copy of a released job that waits in the ladder, and then returns to its topic for one share group. Pure.

Its last headers name that group and count its attempts. Users forward headers to new jobs, so these count only in a
batch with `RETRY_FLAG`, which Produce refuses from clients.
"""

import re
from typing import Final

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
_COPIES = "__delay.copies"
_GROUP = "__delay.group"
_ATTEMPTS = "__delay.attempts"
_END: Final = re.compile(rb"\x20__delay\.attempts.(?P<attempts>\d{1,5})\x18deliverAfter.\d+\Z", re.DOTALL)
"""The last two headers of a copy. Each name and each value follows one byte with its length."""
_END_BYTES_MAX: Final = 64


def retry_body(job: Record, group_id: str, attempts: int, due_ms: int) -> bytes | None:
    """Encodes the copy. Returns None if the job has been copied too often."""
    headers = [(header.key, header.value if header.HasField("value") else None) for header in job.headers]
    digits = (dict(headers).get(_COPIES) or b"")[:9]
    copies = int(digits) + 1 if digits.isdigit() else 1
    if copies > COPIES_MAX:
        return None
    own = {_COPIES: b"%d" % copies, _GROUP: group_id.encode(), _ATTEMPTS: b"%d" % attempts}
    key = job.key if job.HasField("key") else None
    value = job.value if job.HasField("value") else None
    kept = [(name, content) for name, content in headers if name not in own]
    return body_of(due_ms, key, value, [*kept, *own.items()])


def attempts_in(batch: Buffer, header: RecordBatchHeader, group_id: str) -> list[tuple[int, int | None]]:
    """Returns the offsets of the copies in a flagged batch, with this group's attempts, or None for other groups."""
    own = sized(_GROUP.encode()) + sized(group_id.encode())
    copies = []
    try:
        records = records_of(bytes(batch), header, 2 * BYTES_MAX)
        for start, end, delta, _, _ in scan_records(records, min(header.record_count, _RECORDS_MAX)):
            match = _END.search(records, max(start, end - _END_BYTES_MAX), end)
            if match is not None and 0 <= delta <= header.last_offset_delta:
                is_own = records.endswith(own, start, match.start())
                attempts = int(match["attempts"]) if is_own else None
                copies.append((header.base_offset + delta, attempts))
    except KafkaError:
        return []  # no mover has written it, so its records are ordinary jobs
    return copies
