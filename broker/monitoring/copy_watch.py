"""Reports copies that do not follow their source, and their lag. The broker that has the copier's notes does this."""

from collections.abc import Iterator
from typing import Final

from ...base.clock import Clock
from ...node.monitoring.metrics import Family, Sample, gauge, label
from ...node.problems import Finding
from ...node.process.time_slice import TimeSlice
from ...proto.copies import COPY_OF, source_of
from ...proto.copy_notes import LAG_MS_MAX, NOTES, Note, lag_ms, state_and_problem
from ...proto.identifiers import TopicPartition
from ...proto.problems_pb2 import ProblemKind
from ..groups.coordinator import GroupCoordinator
from ..replication.partitions import Partitions

# The copier's own texts may name topics and users that the reader of a problem must not see.
_MESSAGES: Final = {
    "stopped": "The copy has stopped. Run `klamm migrate status`.",
    "failing": "The copier has a problem. Run `klamm migrate status`.",
    "behind": "The copy is more than a minute behind its source. Run `klamm migrate status`.",
    "no copier": "No copier keeps this copy up to date. Run `klamm migrate copy`, or promote it.",
}


class CopyWatch:
    """Lives on the broker's event loop."""

    def __init__(self, groups: GroupCoordinator, partitions: Partitions, clock: Clock) -> None:
        self._groups = groups
        self._partitions = partitions
        self._clock = clock
        self._first_seen_ms: dict[str, int] = {}  # by topic
        self._lags_ms: dict[str, int] = {}

    async def check(self) -> list[Finding]:
        """Judges each copy once."""
        self.forget_former_copies()
        if self._groups.offsets_of(NOTES) is None:
            return []
        findings: list[Finding] = []
        time_slice = TimeSlice()
        for topic in tuple(self._partitions.image.topics):
            if self._is_watched(topic):
                findings += self._check(topic)
                await time_slice.pause()
        return [finding for finding in findings if self._is_watched(finding.topic)]  # one may be promoted by now

    def forget_former_copies(self) -> None:
        """Ends the reports on topics that were promoted or deleted, or that another broker watches now."""
        for topic in [topic for topic in self._first_seen_ms if not self._is_watched(topic)]:
            del self._first_seen_ms[topic]
            self._lags_ms.pop(topic, None)
            self._partitions.problems.clear(ProblemKind.COPY_BEHIND, topic)

    def families(self) -> Iterator[Family]:
        if samples := [Sample(lag / 1000, label("topic", topic)) for topic, lag in self._lags_ms.items()]:
            yield gauge("klamm_copy_lag_seconds", "How far a copy is behind its source, at most.", *samples)

    def _is_watched(self, topic: str) -> bool:
        copy_of = self._partitions.image.topic_overrides(topic).get(COPY_OF, "")
        return source_of(copy_of) is not None and self._groups.offsets_of(NOTES) is not None

    def _check(self, topic: str) -> Iterator[Finding]:
        now_ms = self._clock.wall_ms()
        first_seen_ms = self._first_seen_ms.setdefault(topic, now_ms)
        commits = self._groups.offsets_of(NOTES) or {}
        names = [TopicPartition(topic, state.partition) for state in self._partitions.image.topics[topic].partitions]
        notes = [Note.decode(commits[name].metadata) for name in names if name in commits]
        if not notes:
            if now_ms - first_seen_ms < LAG_MS_MAX:  # the copier may have created it just now
                return
            notes = [Note()]

        lag = lag_ms(notes, now_ms)
        self._lags_ms[topic] = max(0, now_ms - (notes[0].began_ms or first_seen_ms)) if lag is None else lag
        state, problem = state_and_problem(notes, now_ms)
        if problem or notes[0].copier_problems:
            yield Finding(ProblemKind.COPY_BEHIND, _MESSAGES[state if problem else "failing"], topic)
