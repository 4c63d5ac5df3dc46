"""Counts the producers that a broker's logs remember, and reports a notice if they take much of its memory.

Nothing is forgotten to make room, because a retry of a forgotten producer could be stored twice (rule 17).
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from ...node.monitoring.metrics import Family, gauge
from ...node.problems import Finding
from ...proto.problems_pb2 import ProblemKind
from ..log.folder.manager import LogManager

PRODUCER_BYTES: Final = 600
"""The approximate memory of a producer that has sent one batch to one partition."""
_TOPICS_MAX: Final = 3


class ProducerWatch:
    """Lives on the broker's event loop.

    :param managers: returns the log directories that work
    :param memory_bytes: returns the memory that this broker may use
    """

    def __init__(self, managers: Callable[[], Iterable[LogManager]], memory_bytes: Callable[[], int]) -> None:
        self._managers = managers
        self._memory_bytes = memory_bytes

    def check(self) -> Iterator[Finding]:
        """Finds the topics with the most producers, if those are too many.

        Each topic gets a notice of its own, so that a client sees only the names of topics that it may describe.
        """
        counts = self._counts_by_topic()
        if counts.total() * PRODUCER_BYTES > self._memory_bytes() // 4:
            for topic, count in counts.most_common(_TOPICS_MAX):
                yield Finding(ProblemKind.MANY_PRODUCERS, _message(topic, count), topic)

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
                if count := log.producer_count:
                    counts[log.topic_partition.topic] += count
        return counts


def _message(topic: str, count: int) -> str:
    rounded = int(float(f"{count:.2g}"))  # each new text is sent to the controllers
    return (
        "The producers that this broker remembers take more than a quarter of its memory. "
        f"About {rounded:,} of them have written to the topic {topic}. Make your programs reuse their producers, "
        "lower producer.id.expiration.ms, or give the node more memory."
    )
