"""Keeps the retries of jobs apart from other records, in a backup and after a restore.

Only `RETRY_FLAG` on its batch makes a record a retry. Without it, consumers and other queues would get a new event.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import groupby
from typing import Final, NamedTuple

from ...proto.delays import DELIVER_AFTER
from ...proto.records.batch import HEADER_SIZE, RETRY_FLAG, parse_header, signed_batch
from ...proto.records.codec import DecodedRecord

_LAST_HEADERS: Final = ["__delay.group", "__delay.attempts", DELIVER_AFTER]
"""Those of every retry. Users forward headers, so other records can have them too."""


class Run(NamedTuple):
    """The records of one batch of a backup."""

    records: list[DecodedRecord]
    are_retries: bool


def with_retry_flag(batch: bytearray) -> bytearray:
    header = parse_header(batch)
    flagged = replace(header, attributes=header.attributes | RETRY_FLAG)
    return bytearray(signed_batch(flagged, bytes(batch[HEADER_SIZE:])))


def runs_by_headers(records: list[DecodedRecord], queues: Collection[str]) -> Iterator[Run]:
    """Splits scheduled records by their headers, which are all that tells of retries in backups before format 14.

    :param queues: those that read the topic. A record that names another one has forwarded headers.
    """
    names = {queue.encode() for queue in queues}

    def is_retry(record: DecodedRecord) -> bool:
        last = record.headers[-len(_LAST_HEADERS) :]
        return [name for name, _ in last] == _LAST_HEADERS and last[0][1] in names

    for are_retries, run in groupby(records, is_retry):
        yield Run(list(run), are_retries)
