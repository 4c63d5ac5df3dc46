"""Reads the records that `klamm consume` was asked for, and writes them to its output."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import batched, islice
from typing import TYPE_CHECKING, BinaryIO, Final

from ..client.reading import Offsets, polls_until, read_polls
from ..client.structs import ConsumerRecord
from ..operations.record_search import LatestRecords
from .open_transactions import TransactionWatch
from .record_selection import Selection
from .terminal.output import connected_admin

if TYPE_CHECKING:
    from ..client.consumer import Consumer

_LATEST_AT_ONCE: Final = 5000

type _Printed = dict[tuple[str, int], int]
"""The offset after the last printed record. The keys equal `TopicPartition`s, and are much cheaper to make."""


class Printer:
    """Prints at most `count_max` records.

    :param render: returns the bytes for some records, in the same number of pieces for each record
    """

    def __init__(
        self, output: BinaryIO, render: Callable[[Sequence[ConsumerRecord]], list[bytes]], count_max: int | None
    ) -> None:
        self._output = output
        self._render = render
        self._count_max = count_max
        self.count = 0

    def print_range(self, consumer: Consumer, ends: Offsets | None, times: range | None, selection: Selection) -> None:
        """Prints the records that the consumer reads. A group commits only those that were printed."""
        is_member = consumer.group_metadata().group_id is not None
        transactions = TransactionWatch(consumer)
        printed: _Printed = {}

        def on_records(records: list[ConsumerRecord]) -> None:
            if is_member:
                self._print_one_by_one(records, printed)
            else:
                self._print(records)
            if ends is None:
                transactions.maybe_check()
            printed.clear()  # the next poll may rebalance, which moves the positions

        try:
            read_polls(
                consumer,
                ends,
                on_records,
                times=times,
                select=None if selection.takes_all else selection.select,
                count_max=self._count_max,
            )
        except KeyboardInterrupt:
            self._output.flush()
            for partition in consumer.assignment():
                if partition in printed:
                    consumer.seek(partition, printed[partition])
            raise

    def print_latest(self, consumer: Consumer, ends: Offsets, times: range | None, selection: Selection) -> None:
        """Reads up to the ends, and then prints the last record of each key."""
        latest = LatestRecords()
        for records in polls_until(consumer, ends, times):
            selection.add_to(latest, records)
        surviving = latest.surviving()
        for start in range(0, len(surviving), _LATEST_AT_ONCE):
            remaining = None if self._count_max is None else self._count_max - self.count
            if remaining == 0:
                break
            self._print(selection.meeting_conditions(surviving[start : start + _LATEST_AT_ONCE])[:remaining])

    def print_jobs(self, servers: str | None, group: str, topics: list[str]) -> None:
        """Prints the jobs of a queue. Ctrl-C is not a failure. A job is accepted only after its line was written."""
        from ..client.share_consumer import ShareConsumer

        with connected_admin(servers) as admin:
            admin.describe_topics(topics)  # a member would wait for a misspelt topic for ever
        with ShareConsumer(
            *topics, bootstrap_servers=servers, client_id="klamm-consume", group_id=group, default_api_timeout_ms=15_000
        ) as queue:
            with suppress(KeyboardInterrupt):
                for job in islice(queue, self._count_max):
                    with job:
                        self._print([job.record])
            queue.flush()

    def _print(self, records: list[ConsumerRecord]) -> None:
        self._output.write(b"".join(self._render(records)))
        self._output.flush()
        self.count += len(records)

    def _print_one_by_one(self, records: list[ConsumerRecord], printed: _Printed) -> None:
        """Notes in `printed` how far it has come, so that a group does not print those records again after Ctrl-C."""
        pieces = self._render(records)
        width = len(pieces) // len(records) if pieces else 1
        lines = map(b"".join, batched(pieces, width, strict=True))
        for record, line in zip(records, lines, strict=False):  # an empty format has no pieces
            self._output.write(line)
            printed[record.topic, record.partition] = record.offset + 1
        self._output.flush()
        self.count += len(records)
