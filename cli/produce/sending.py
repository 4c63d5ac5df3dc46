"""Sends the record of each line, and reports what was written."""

import sys
from array import array
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from ...base.wording import count_of
from ...proto.errors import KafkaError, KafkaTimeoutError, MessageSizeTooLargeError
from ..terminal.output import say
from .formats import Record
from .stored_lines import describe_stored_lines

if TYPE_CHECKING:
    from ...client.producer import Producer

_INTERRUPTED_WAIT_S: Final = 5.0


class LineError(KafkaError):
    """A line is not a valid record, or the producer or a broker has refused it."""


class LoadInterrupted(KeyboardInterrupt):
    """Ctrl-C or a signal has come while lines were sent, and so before a transaction began to commit."""


class Destination(NamedTuple):
    """The options that apply to every record."""

    topic: str
    headers: tuple[tuple[str, bytes | None], ...]
    partition: int | None
    keeps_partitions: bool
    delay_s: float | None
    at: datetime | None

    @property
    def is_delayed(self) -> bool:
        return self.delay_s is not None or self.at is not None


class Load:
    """Sends the lines of one input, and keeps track of what has become of them."""

    def __init__(self, producer: Producer, destination: Destination, *, is_transactional: bool) -> None:
        from ...client.produce.tally import Tally  # here, because they import grpc
        from ...client.producer import stop_at_failures

        stop_at_failures(producer)
        self._producer = producer
        self._destination = destination
        self._is_transactional = is_transactional
        self._tally = Tally()
        self._next_line = 1  # the first line that was neither sent nor skipped
        self._skipped_lines = array("Q")

    def send_all(self, records: Iterable[Record | None]) -> None:
        """Sends the records, of which there is one for each line, and waits for their results. None skips a line.

        :raises LineError: at the first line that cannot be read, sent or written
        :raises LoadInterrupted: in place of a plain `KeyboardInterrupt`
        """
        try:
            refusal = self._send_until_refusal(records)
            self._producer.flush()
        except KeyboardInterrupt:
            raise LoadInterrupted from None
        if failures := self._tally.failures():
            # In a transaction, the first failure also fails the batches of earlier lines.
            line, error = failures[0] if self._is_transactional else min(failures, key=itemgetter(0))
            raise LineError(f"line {line}: {error}")
        if refusal is not None:
            raise LineError(f"line {self._next_line}: {refusal}")

    def _send_until_refusal(self, records: Iterable[Record | None]) -> str | None:
        """Returns why the next line cannot be read or sent, or None if the input has ended or a batch has failed."""
        topic, common_headers, common_partition, keeps_partitions, delay_s, at = self._destination
        producer = self._producer
        tally = self._tally
        try:
            for record in records:
                if tally.has_failed:
                    break
                if record is None:
                    self._skipped_lines.append(self._next_line)
                else:
                    key, value, own_headers, timestamp_ms, own_partition = record
                    headers = [*own_headers, *common_headers] if own_headers or common_headers else None
                    partition = own_partition if keeps_partitions else common_partition
                    future = producer.send(topic, value, key, headers, partition, timestamp_ms, delay_s, at)
                    tally.add(future, self._next_line)
                self._next_line += 1
        except MessageSizeTooLargeError:
            return "the record is larger than --max-record-bytes allows"
        except (ValueError, KafkaError) as error:
            return str(error)
        return None

    def report_count(self, *, is_new_topic: bool) -> None:
        """Prints how many records were written."""
        remark = " (new topic)" if is_new_topic else ""
        written = count_of(self._tally.written_count(), "record")
        print(f"Wrote {written} to {self._destination.topic}{remark}.", file=sys.stderr)

    def stored_lines(self, in_doubt: Iterable[int] = ()) -> str:
        """Says which lines are stored. All records must have their results."""
        return describe_stored_lines(
            self._next_line,
            missing=self._tally.failed_labels(maybe_written=False),
            in_doubt=self._tally.failed_labels(maybe_written=True).union(in_doubt),
            skipped=self._skipped_lines,
        )

    def report_interruption(self) -> None:
        """Waits a little for the records that were sent, and says where a second command would have to begin.

        The line at which Ctrl-C or a signal has come may have been sent.
        """
        rest = "No line after it was written."
        try:
            self._producer.flush(_INTERRUPTED_WAIT_S)
        except KafkaError:
            outcome = f"Some of the lines before it may not have been written. {rest}"
        else:
            outcome = f"The lines before it were written. {rest}"
            if failures := self._tally.failures():
                line = min(map(itemgetter(0), failures))
                outcome = f"Line {line} has failed. {self.stored_lines(in_doubt=[self._next_line])}"
        say(f"klamm: Interrupted at line {self._next_line}. {outcome}", sys.stderr)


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
