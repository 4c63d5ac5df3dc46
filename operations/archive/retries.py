"""Keeps the retries of jobs apart from other records, in a backup and after a restore.

Only `RETRY_FLAG` on its batch makes a record a retry. Without it, consumers and other queues would get a new event.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from typing import Final, NamedTuple

from ...proto.records.batch import HEADER_SIZE, RETRY_FLAG, parse_header, signed_batch
from ...proto.records.codec import DecodedRecord

_ATTEMPTS_HEADER: Final = "__delay.attempts"
"""The last header but one of every retry. Users forward headers, so other records can have it too."""


class Run(NamedTuple):
    """The records of one batch of a backup."""

    records: list[DecodedRecord]
    are_retries: bool


def with_retry_flag(batch: bytearray) -> bytearray:
    header = parse_header(batch)
    flagged = replace(header, attributes=header.attributes | RETRY_FLAG)
    return bytearray(signed_batch(flagged, bytes(batch[HEADER_SIZE:])))


def runs_by_headers(records: list[DecodedRecord]) -> Iterator[Run]:
    """Splits scheduled records by their headers, which are all that tells of retries in backups before format 14."""
    for are_retries, run in groupby(records, _has_retry_headers):
        yield Run(list(run), are_retries)


def _has_retry_headers(record: DecodedRecord) -> bool:
    return len(record.headers) >= 2 and record.headers[-2][0] == _ATTEMPTS_HEADER
