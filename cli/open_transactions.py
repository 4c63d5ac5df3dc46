"""Tells the user of `klamm consume` when an open transaction holds back records, which would otherwise look lost."""

import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from ..client.reading import Offsets, held_back_from, held_back_text, transaction_starts
from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from .terminal.output import say

if TYPE_CHECKING:
    from ..client.consumer import Consumer

_CHECK_INTERVAL_S: Final = 2.0
"""Most transactions end sooner, and are not worth a message."""
_CHECK_TIMEOUT_MS: Final = 500
"""No records are printed during a check, so it must not wait long for a partition without a leader."""


def report_shortened_range(consumer: Consumer, ends: Offsets) -> None:
    """Prints a note if an open transaction is the reason why a range ends at these offsets."""
    _report(held_back_from(consumer, ends))


class TransactionWatch:
    """Prints a note if a transaction stays open from one check to the next, at most once for each partition."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._high_watermarks: Offsets = {}  # at the last check
        self._reported: set[TopicPartition] = set()
        self._due_s = 0.0

    def maybe_check(self) -> None:
        """Asks the leaders, unless the last check was only a moment ago."""
        if time.monotonic() < self._due_s:
            return
        earlier = self._high_watermarks
        self._high_watermarks = {}
        with suppress(KafkaError):  # the consumer's reads report an outage or a refusal
            starts = transaction_starts(self._consumer, earlier, _CHECK_TIMEOUT_MS)
            _report(starts)
            self._reported.update(starts)
            watched = self._consumer.assignment() - self._reported
            self._high_watermarks = self._consumer.end_offsets(
                watched, _CHECK_TIMEOUT_MS, isolation_level="read_uncommitted"
            )
        self._due_s = time.monotonic() + _CHECK_INTERVAL_S


def _report(starts: Offsets) -> None:
    if starts:
        say(f"{held_back_text(starts)} To see them now, use --isolation-level read_uncommitted.", sys.stderr)
