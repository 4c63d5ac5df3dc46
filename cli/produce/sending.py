"""Sends the record of each line, and reports what was written."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from ...client.operations.wording import count_of
from ...proto.errors import KafkaError, KafkaTimeoutError, MessageSizeTooLargeError
from ..terminal.output import say
from .formats import Record

if TYPE_CHECKING:
    from ...client.produce.tally import Tally
    from ...client.producer import Producer

_INTERRUPTED_WAIT_S: Final = 5.0


class LineError(KafkaError):
    """A line is not a valid record, or the producer has refused it. The lines after it are not written."""


class InterruptedAtLine(KeyboardInterrupt):
    """Ctrl-C or a signal has come. The line may have been sent, those before it were, and none after it was."""

    def __init__(self, line_number: int) -> None:
        self.line_number = line_number


class Destination(NamedTuple):
    """The options that apply to every record."""

    topic: str
    headers: tuple[tuple[str, bytes | None], ...]
    partition: int | None
    keeps_partitions: bool
    delay_s: float | None
    at: datetime | None


def send_all(producer: Producer, destination: Destination, records: Iterable[Record | None], tally: Tally) -> None:
    """Sends the records, of which there is one for each line. None stands for a line that is skipped.

    :raises LineError: at the first line that cannot be read or sent
    :raises InterruptedAtLine: in place of a plain `KeyboardInterrupt`
    """
    topic, common_headers, common_partition, keeps_partitions, delay_s, at = destination
    line_number = 1
    try:
        for record in records:
            if record is not None:
                key, value, own_headers, timestamp_ms, own_partition = record
                headers = [*own_headers, *common_headers] if own_headers or common_headers else None
                partition = own_partition if keeps_partitions else common_partition
                tally.add(producer.send(topic, value, key, headers, partition, timestamp_ms, delay_s, at), line_number)
            line_number += 1
    except KeyboardInterrupt:
        raise InterruptedAtLine(line_number) from None
    except MessageSizeTooLargeError:
        raise LineError(f"line {line_number}: the record is larger than --max-record-bytes allows") from None
    except (ValueError, KafkaError) as error:
        raise LineError(f"line {line_number}: {error}") from None


@contextmanager
def all_or_none(producer: Producer) -> Iterator[None]:
    """Runs the block in a transaction. Its errors say that nothing was written, unless that is unknown."""
    try:
        with producer.transaction():
            yield
    except KafkaTimeoutError:
        raise
    except KafkaError as error:
        error.args = (f"{error}; no line was written",)
        raise


def report_interruption(producer: Producer, tally: Tally, line_number: int) -> None:
    """Waits a little for the records that were sent, and says where a second command would have to begin."""
    try:
        producer.flush(_INTERRUPTED_WAIT_S)
    except KafkaError:
        outcome = "Some of the lines before it may not have been written"
    else:
        failure = tally.outcome().first_failure
        outcome = "The lines before it were written" if failure is None else f"Line {failure[0]} has failed"
    say(f"klamm: Interrupted at line {line_number}. {outcome}. No line after it was written.", sys.stderr)


def report(tally: Tally, topic: str, is_new: bool) -> None:
    """Prints how many records were written, and the first failure. Flush the producer first."""
    remark = " (new topic)" if is_new else ""
    outcome = tally.outcome()
    print(f"Wrote {count_of(outcome.written, 'record')} to {topic}{remark}.", file=sys.stderr)
    if outcome.first_failure is not None:
        number, error = outcome.first_failure
        say(f"klamm: {count_of(outcome.failed, 'record')} failed, the first in line {number}: {error}", sys.stderr)
