"""Counts what clients write to and read from each topic on this broker, as Kafka's BrokerTopicMetrics do.

These are plain integers on the path of every request. Metrics read them when they are asked for.
"""

from collections.abc import Iterator
from typing import Final

_COUNTS: Final = (
    "bytes_in",
    "bytes_out",
    "failed_fetches",
    "failed_produces",
    "fetches",
    "messages_in",
    "produces",
)


class TopicTraffic:
    """The counts of one topic since the broker started. All its partitions here share them."""

    __slots__ = _COUNTS

    def __init__(self) -> None:
        self.messages_in = 0
        self.bytes_in = 0
        self.bytes_out = 0
        self.produces = 0  # partitions in produce requests, also in those that failed
        self.failed_produces = 0
        self.fetches = 0  # reads of partitions for fetch requests, also those that failed
        self.failed_fetches = 0

    def produced(self, size_bytes: int, records: int) -> None:
        self.produces += 1
        self.bytes_in += size_bytes
        self.messages_in += records

    def fetched(self, size_bytes: int) -> None:
        self.fetches += 1
        self.bytes_out += size_bytes

    def not_sent(self, size_bytes: int) -> None:
        """Takes back bytes that were fetched, but are not sent as they are."""
        self.bytes_out -= size_bytes

    def sent(self, size_bytes: int) -> None:
        """Counts bytes that are sent after `not_sent` has taken them back."""
        self.bytes_out += size_bytes

    def produce_failed(self) -> None:
        self.produces += 1
        self.failed_produces += 1

    def fetch_failed(self) -> None:
        self.fetches += 1
        self.failed_fetches += 1

    def add(self, other: TopicTraffic) -> None:
        for name in _COUNTS:
            setattr(self, name, getattr(self, name) + getattr(other, name))


class Traffic:
    """The counts of one broker."""

    def __init__(self) -> None:
        self._topics: Final[dict[str, TopicTraffic]] = {}
        self._deleted = TopicTraffic()
        self.isr_shrinks = 0  # in partitions that this broker leads
        self.isr_expands = 0

    def of(self, topic: str) -> TopicTraffic:
        """Returns the counts of this topic. They begin at 0."""
        traffic = self._topics.get(topic)
        if traffic is None:
            traffic = self._topics[topic] = TopicTraffic()
        return traffic

    def isr_changed(self, size_before: int, size_after: int) -> None:
        """Counts a change of a partition that this broker leads, if its ISR has shrunk or grown."""
        self.isr_shrinks += size_after < size_before
        self.isr_expands += size_after > size_before

    def deleted(self, topic: str) -> None:
        """Forgets a topic. Its counts stay in the total, which must never decrease."""
        counts = self._topics.pop(topic, None)
        if counts is not None:
            self._deleted.add(counts)

    def topics(self) -> Iterator[tuple[str, TopicTraffic]]:
        yield from tuple(self._topics.items())

    def total(self) -> TopicTraffic:
        """Returns the counts over all topics."""
        total = TopicTraffic()
        for counts in (self._deleted, *self._topics.values()):
            total.add(counts)
        return total
