"""Keeps a copy from having "done" without the result (rule 50).

A group's offset says that records are done, and so does the start of a log, from which a delayed record has moved on.
The results may be in any partition. So the copier reads offsets and starts first, and then the ends of all partitions.
Together they are a *cut*. Its offsets and starts are applied when every copy has reached its end.

A topic that was recreated at the source is left out, because that is routine, and its copy never continues without an
operator. Only the groups that are known to use it wait. The same goes for a topic whose name collides
with one on Klamm.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from ..cluster.delay_topics import target_name
from ..proto.delays import BINDING, LADDER_SUFFIX
from ..proto.identifiers import TopicPartition
from .groups import GroupCopy, GroupOffsets
from .partition_copy import PartitionCopy
from .source import Bounds
from .survey import Migration, survey
from .target import now_ms

type Copies = Mapping[TopicPartition, PartitionCopy]


@dataclass(slots=True)
class _Cut:
    time_ms: int
    copies: Copies  # those that the offsets and starts are for
    offsets: GroupOffsets
    starts: Mapping[TopicPartition, int]
    delay_topics: set[str] = field(default_factory=set)  # inboxes and ladders
    needed: dict[TopicPartition, Bounds] = field(default_factory=dict)
    needed_ms: int = 0
    undecided: Collection[int] = ()  # producers whose open transactions cannot have committed any of the offsets
    blocked_by: int | None = None  # a producer whose marker is missing in a copy that has caught up
    incomplete: set[str] = field(default_factory=set)  # topics whose copies will not get all that is needed
    recreated: set[str] = field(default_factory=set)  # an inbox or a ladder also counts for its topic
    held_groups: set[str] = field(default_factory=set)  # they use a recreated topic, and are not in `offsets`


class Cuts:
    """Takes one cut at a time, and applies it when its records have arrived. Not for several threads.

    `obstacle` says why groups did not get the offsets of the last cut.
    """

    def __init__(self, migration: Migration, groups: GroupCopy) -> None:
        self.obstacle = ""
        self._migration = migration
        self._groups = groups
        self._cut: _Cut | None = None

    @property
    def is_waiting(self) -> bool:
        return self._cut is not None

    def take(self, copies: Copies) -> None:
        """Takes a cut, unless one is waiting. Groups that went back or were deleted are followed at once."""
        source = self._migration.source
        time_ms = now_ms()
        reading = self._groups.read(copies.keys())
        # After the groups, so that it has every topic with their results, and knows why offsets have vanished.
        pairs = [pair for pair in survey(self._migration, checks_patterns=False) if not pair.is_promoted]
        expected = {pair.name: pair.source for pair in pairs if pair.source and not pair.has_name_conflict}
        stopped = {pair.name for pair in pairs if pair.problem}
        stopped |= {name.topic for name, copy in copies.items() if copy.note.stopped}
        followed = {name: copy for name, copy in copies.items() if name.topic in expected and name.topic not in stopped}
        offsets = self._groups.take_back(reading, followed.keys())

        delay_topics = {name for name, topic in expected.items() if topic.settings.get(BINDING)}
        recreated = {pair.name for pair in pairs if pair.is_recreated}
        incomplete = (stopped & expected.keys()) - recreated
        recreated |= {target_name(name) for name in recreated & delay_topics}
        held_groups = self._groups.users_of(recreated, reading) & {group.name for group in offsets}
        offsets = {group: commits for group, commits in offsets.items() if group.name not in held_groups}

        partitions = {
            TopicPartition(name, number)
            for name, topic in expected.items()
            for number in range(topic.partitions)
            if name not in stopped
        }
        if self._cut is not None and self._cut.needed.keys() <= partitions and not self._is_stuck(self._cut):
            self._cut.offsets = _lower_offsets(self._cut.offsets, offsets)
            return

        cut = _Cut(time_ms, followed, offsets, source.patiently(lambda: source.starts(partitions)))
        cut.delay_topics = delay_topics
        cut.incomplete = incomplete
        cut.recreated = recreated
        cut.held_groups = held_groups
        cut.undecided = source.patiently(source.undecided_producers)
        self._read_ends(cut, cut.starts)
        self._cut = cut

    def maybe_apply(self, copies: Copies, refused: Collection[str] = ()) -> None:
        """Applies the waiting cut if the copies have reached it.

        :param refused: topics that the copier cannot create or continue
        """
        cut = self._cut
        reached = {name: copy.reached for name, copy in copies.items()}  # first, or it could include a newer skip
        skips = {name: copy.take_skips() for name, copy in copies.items()}
        if cut is None:
            return
        self._cut = None  # after an error, the skips would be forgotten
        self._allow_for(cut, skips)
        cut.blocked_by = None
        for name, needed in cut.needed.items():
            copy = copies.get(name)
            has_shrunk = copy is not None and copy.note.caught_up_ms > cut.needed_ms and copy.end < needed.end
            if name.topic in refused or has_shrunk or (copy is not None and copy.note.stopped):
                cut.incomplete.add(name.topic)

        awaited = {name: needed for name, needed in cut.needed.items() if name.topic not in cut.incomplete}
        has_records = all(reached.get(name, 0) >= needed.end for name, needed in awaited.items())
        if has_records and self._has_markers(cut, awaited, copies):
            self._apply(cut)
        else:
            self._cut = cut

    def _is_stuck(self, cut: _Cut) -> bool:
        """Returns True if the cut waits for a transaction that began while it was read. A new one would not wait."""
        return cut.blocked_by is not None and cut.blocked_by in self._migration.source.undecided_producers()

    def _read_ends(self, cut: _Cut, starts: Mapping[TopicPartition, int]) -> None:
        source = self._migration.source
        for name, bounds in source.patiently(lambda: source.bounds(starts.keys())).items():
            cut.needed[name] = bounds._replace(start=starts[name])
        cut.needed_ms = now_ms()

    def _allow_for(self, cut: _Cut, skips: Mapping[TopicPartition, list[range]]) -> None:
        """Handles needed records that the source has deleted before they were copied.

        Delayed records have only moved on, so the cut is extended to their new places.
        """
        extended = set()
        for name, needed in cut.needed.items():
            for skipped in skips.get(name, ()):
                if not _is_needed(skipped, needed):
                    continue
                cut.needed[name] = needed._replace(start=skipped.stop)
                if name.topic in cut.delay_topics:
                    extended.add(name.topic.rpartition(".")[0])
                else:
                    cut.incomplete.add(name.topic)
        for topic in sorted(extended):
            starts = self._migration.source.starts([name for name in cut.needed if name.topic == topic + LADDER_SUFFIX])
            starts |= {name: needed.start for name, needed in cut.needed.items() if name.topic == topic}
            self._read_ends(cut, starts)

    def _has_markers(self, cut: _Cut, awaited: Mapping[TopicPartition, Bounds], copies: Copies) -> bool:
        """Returns False if a promotion would abort a transaction whose offsets may be in the cut.

        The source writes the markers of a transaction one by one, so the offsets can be visible before the results.
        """
        unstable = [name for name, needed in awaited.items() if needed.stable < needed.end]
        for name, producers in self._migration.target.admin.describe_producers(unstable).items():
            for producer in producers:
                start = producer.current_transaction_start_offset
                if start is not None and start < awaited[name].end and producer.producer_id not in cut.undecided:
                    if copies[name].note.caught_up_ms > cut.needed_ms:
                        cut.blocked_by = producer.producer_id
                    return False
        # A skip aborts the open transactions of its partition.
        return not any(_is_needed(skipped, awaited[name]) for name in unstable for skipped in copies[name].skips.copy())

    def _apply(self, cut: _Cut) -> None:
        """Moves groups and starts. An incomplete cut still follows retention, or the disks would fill up."""
        admin = self._migration.target.admin
        copy_ids = {topic.topic_id for topic in admin.describe_topics() if topic.is_copy}  # some may be promoted by now
        copies = {name: copy for name, copy in cut.copies.items() if copy.target_id in copy_ids}
        if cut.incomplete:
            self.obstacle = f"they wait, because their results may be missing in {', '.join(sorted(cut.incomplete))}"
        else:
            self._groups.advance(cut.offsets, {name: copy.end for name, copy in copies.items()})
            held = ", ".join(sorted(cut.held_groups))
            self.obstacle = f"those that use a recreated topic wait ({held})" if held else ""
            for copy in copies.values():
                copy.note.cut_ms = cut.time_ms

        lacking = cut.incomplete | cut.recreated
        starts: dict[TopicPartition | tuple[str, int], int] = {}
        for name, copy in copies.items():
            main_topic = name.topic.rpartition(".")[0]
            is_held = name.topic in cut.delay_topics and lacking & {main_topic, main_topic + LADDER_SUFFIX}
            if not is_held and not copy.note.stopped and copy.start < cut.starts[name] <= copy.reached:
                starts[name] = cut.starts[name]
        for name, start in admin.delete_records(starts).items():
            copies[name].start = start


def _is_needed(skipped: range, needed: Bounds) -> bool:
    """Returns True if the skipped offsets may hold needed records, or their markers."""
    has_open_transaction = needed.stable < needed.end
    return needed.start < min(skipped.stop, needed.end) and (skipped.start < needed.end or has_open_transaction)


def _lower_offsets(waiting: GroupOffsets, newest: GroupOffsets) -> GroupOffsets:
    """Returns the waiting offsets, without what the source has taken back since."""
    lower: GroupOffsets = {}
    for group, offsets in waiting.items():
        current = newest.get(group, {})
        lower[group] = {name: min(offset, current[name]) for name, offset in offsets.items() if name in current}
    return lower
