"""Counts the producers that a broker's logs remember, and reports a notice if they take much of its memory.

Nothing is forgotten to make room, because a retry of a forgotten producer could be stored twice (rule 17).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from ...cluster.problems import Problems
from ...cluster.process.monitoring.metrics import Family, gauge
from ...proto.identifiers import NONE_ID
from ...proto.problems_pb2 import ProblemKind
from ..log.folder.manager import LogManager

PRODUCER_BYTES: Final = 600
"""The approximate memory of a producer that has sent one batch to one partition."""
_TOPICS_MAX: Final = 3
_WATCH_SECONDS: Final = 10


class ProducerWatch:
    """Lives on the broker's event loop.

    :param managers: returns the log directories that work
    :param memory_bytes: returns the memory that this broker may use
    """

    def __init__(
        self, managers: Callable[[], Iterable[LogManager]], problems: Problems, memory_bytes: Callable[[], int]
    ) -> None:
        self._managers = managers
        self._problems = problems
        self._memory_bytes = memory_bytes

    async def watch(self) -> None:
        """Keeps the notices current."""
        while True:
            await asyncio.sleep(_WATCH_SECONDS)
            self.check()

    def check(self) -> None:
        """Reports the topics with the most producers, or ends those notices.

        Each topic gets a notice of its own, so that a client sees only the names of topics that it may describe.
        """
        counts = self._counts_by_topic()
        are_many = counts.total() * PRODUCER_BYTES > self._memory_bytes() // 4
        largest = dict(counts.most_common(_TOPICS_MAX)) if are_many else {}
        kind = ProblemKind.MANY_PRODUCERS
        self._problems.clear_where(lambda old: old.kind == kind and old.topic not in largest)
        for topic, count in largest.items():
            self._problems.report(topic, NONE_ID, kind, _message(topic, count))

    def families(self) -> Iterator[Family]:
        yield gauge(
            "kafka_server_replicamanager_produceridcount",
            "Producers that this broker remembers to recognize retries, counted once for each replica.",
            self._counts_by_topic().total(),
        )

    def _counts_by_topic(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for manager in self._managers():
            for log in manager.logs.values():
                if count := len(log.producer_states):
                    counts[log.topic_partition.topic] += count
        return counts


def _message(topic: str, count: int) -> str:
    rounded = int(float(f"{count:.2g}"))  # each new text is sent to the controllers
    return (
        "The producers that this broker remembers take more than a quarter of its memory. "
        f"About {rounded:,} of them have written to the topic {topic}. Make your programs reuse their producers, "
        "lower producer.id.expiration.ms, or give the node more memory."
    )
