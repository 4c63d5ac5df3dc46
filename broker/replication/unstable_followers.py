"""Finds followers that leave the ISRs and come back again and again. Pure.

A broker that fails leaves thousands of ISRs at once, so the changes are not counted by partition. A follower has
*dropped out* when it leaves an ISR for the first time since it last joined one. A clean stop does not count, and
neither does a replica that is moved away.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from ...cluster.image import MetadataImage, PartitionImage
from ...node.problems import Finding
from ...proto.identifiers import BrokerId
from ...proto.problems_pb2 import ProblemKind

DROPOUTS_MIN: Final = 5
WINDOW_MS: Final = 15 * 60_000


class UnstableFollowers:
    """One per broker, for the partitions that it leads."""

    def __init__(self) -> None:
        self._dropouts_ms: dict[BrokerId, deque[int]] = {}  # the latest ones of each follower
        self._outside: set[BrokerId] = set()  # they have joined no ISR since they dropped out

    def isr_changed(self, before: PartitionImage, after: PartitionImage, image: MetadataImage, now_ms: int) -> None:
        """Takes a change of a partition that this broker leads. `image` is the metadata after that change."""
        self._outside.difference_update(follower for follower in after.isr if follower not in before.isr)
        for follower in before.isr:
            if follower in after.isr or follower not in after.replicas or follower in self._outside:
                continue
            broker = image.brokers.get(follower)
            if broker is not None and not broker.in_controlled_shutdown:
                self._outside.add(follower)
                self._dropouts_ms.setdefault(follower, deque(maxlen=DROPOUTS_MIN)).append(now_ms)

    def check(self, now_ms: int) -> Iterator[Finding]:
        """Finds the followers that have dropped out often of late."""
        unstable = [
            f"broker-{follower}"
            for follower, times_ms in sorted(self._dropouts_ms.items())
            if len(times_ms) == DROPOUTS_MIN and now_ms - times_ms[0] < WINDOW_MS
        ]
        if unstable:
            yield Finding(
                ProblemKind.ISR_UNSTABLE,
                f"Some of its followers fall out of sync again and again: {', '.join(unstable)}. Check whether they "
                "restart or are overloaded, and whether their disks or the network are slow.",
            )
