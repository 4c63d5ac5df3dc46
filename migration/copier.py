"""`klamm migrate copy`: one fetch at a time for each broker of the source, and one append for each partition.

The calling thread schedules the fetches, and looks at the topics. Groups, permissions, schemas and notes are kept up to
date in the background, so that many groups do not slow the records down.
"""

import random
import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from ..client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, NewTopic, OffsetAndMetadata
from ..proto.copy_notes import NOTES, Note
from ..proto.errors import KafkaConfigurationError, KafkaError
from ..proto.identifiers import TopicPartition
from .partition_copy import REFRESH_S, PartitionCopy
from .source import PATIENCE_S, RETRY_S
from .survey import Migration, Pair, foreign_copies, survey
from .target import PROMOTIONS, now_ms
from .upkeep import Reports, Upkeep

_APPENDS_MAX: Final = 16
_FETCHES_MAX: Final = 32
_WAIT_MS: Final = 200


class Progress(NamedTuple):
    """How far a run has come. `copied` and `total` count offsets, from where the copies ended when it began."""

    copied: int = 0
    total: int = 0
    partitions_caught_up: int = 0
    partitions: int = 0


class _RunningFetch(NamedTuple):
    future: Future[None]
    copies: list[PartitionCopy]


class Copier:
    """Copies the chosen topics, with their groups, permissions and schemas.

    `problems` says what is wrong at the moment, by the name of a topic or by a word such as "groups".
    With `overwrites`, the source's permissions, groups and settings of groups replace those that were changed on Klamm.
    """

    def __init__(
        self,
        migration: Migration,
        on_event: Callable[[str], None],
        on_progress: Callable[[Progress], None],
        *,
        overwrites: bool = False,
    ) -> None:
        self._reports = Reports(on_event)
        self.problems = self._reports.problems
        self.progress = Progress()
        self._migration = migration
        self._on_event = on_event
        self._on_progress = on_progress
        self._copies: dict[TopicPartition, PartitionCopy] = {}
        self._topic_problems: dict[str, str] = {}
        self._noted_topics: set[str] = set()  # those whose own notes have their problem
        self._promoted: dict[TopicPartition, int] = {}
        self._upkeep = Upkeep(migration, self._reports, overwrites=overwrites)
        self._upkeep_at = 0.0
        self._is_upkeep_due = False
        self._threads = ThreadPoolExecutor(_FETCHES_MAX + 2)
        self._append_threads = ThreadPoolExecutor(_APPENDS_MAX)
        self._fetches: dict[int, _RunningFetch] = {}  # by broker
        self._background: dict[Callable[[], None], Future[None]] = {}
        self._refresh_at = 0.0
        self._leaders_at = 0.0
        self._has_changed_topics = False
        self._caught_up_since_ms = now_ms()

    def run(self, *, once: bool, again: Collection[str] = ()) -> None:
        """Copies until it is interrupted. With `once`, until it has all that the source had at the start.

        :param again: topics whose copies are deleted first
        :raises KafkaError: it cannot begin. Later errors are retried, and are in `problems`
        :raises RegistryError: the schemas cannot be copied at the start
        """
        self._begin(again)
        try:
            while not once:
                self._step(once=False)
            self._finish()
        finally:
            self._threads.shutdown(wait=False, cancel_futures=True)
            self._append_threads.shutdown(wait=False)
            wait(self._background.values(), 1)  # or an older note could replace the last one
            self._write_notes(is_running=False)

    def _begin(self, again: Collection[str]) -> None:
        """Copies what must be there before any record, and deletes the copies that are to be made again."""
        migration = self._migration
        pairs = {pair.name: pair for pair in survey(migration)}
        for name in again:
            pair = pairs.get(name)
            if pair is None or pair.source is None or (pair.target is not None and not pair.target.copy_of):
                raise KafkaConfigurationError(f"--again {name}: that is no copy of a chosen topic; nothing was deleted")
        if foreign := sorted(set(foreign_copies(list(pairs.values()), migration.source.cluster_id)) - set(again)):
            raise KafkaConfigurationError(
                f"these are copies of another cluster than the source, so nothing was changed: {', '.join(foreign)}. "
                "Promote them with --force, delete them, or leave them out with --exclude"
            )
        self._upkeep.begin()
        if doomed := [name for name in again if pairs[name].target is not None]:
            migration.target.admin.delete_topics(doomed)

    def _finish(self) -> None:
        """Copies the records that the source has now, takes a cut, and copies the records that it waits for."""
        self._catch_up()
        self._upkeep.refresh(self._copies)
        self._refresh_at = 0.0  # the cut may have new topics
        self._catch_up()
        deadline = time.monotonic() + REFRESH_S
        while True:
            self._upkeep.apply_cut(self._copies, self._topic_problems)
            if not self._upkeep.cuts.is_waiting:
                return
            if time.monotonic() > deadline:
                break
            time.sleep(RETRY_S)
            self._catch_up()
        self._reports.report("groups", "they wait for records, or for a transaction that this user may not describe")

    def _catch_up(self) -> None:
        self._caught_up_since_ms = now_ms()
        while self._step(once=True):
            pass

    def _step(self, *, once: bool) -> bool:
        """Starts what is due, and waits a little. Returns False if `once` is set and nothing is left to do."""
        if time.monotonic() >= self._refresh_at:
            self._start(self._write_notes)
            self._reports.attempt("topics", self._refresh)
            self._refresh_at = 0.0 if self._has_changed_topics else time.monotonic() + REFRESH_S
            self._is_upkeep_due = not self._has_changed_topics

        now = time.monotonic()
        if not once and now >= self._upkeep_at:
            self._upkeep_at = now + RETRY_S
            self._start(self._keep_up)
        self._collect_fetches()
        wanted = self._copies_to_continue()
        if once:
            wanted = [copy for copy in wanted if not self._has_caught_up(copy) and not copy.has_failed_for(PATIENCE_S)]
        if now >= self._leaders_at and any(copy.failing_since for copy in wanted):
            with suppress(KafkaError):  # the partitions report it
                self._migration.source.refresh()
            self._leaders_at = time.monotonic() + RETRY_S
        self._start_fetches([copy for copy in wanted if copy.retry_at <= now])

        if self._fetches:
            wait([fetch.future for fetch in self._fetches.values()], RETRY_S, FIRST_COMPLETED)
        elif wanted or self._has_changed_topics or not once:
            time.sleep(RETRY_S)
        return bool(wanted or self._fetches or self._has_changed_topics)

    def _has_caught_up(self, copy: PartitionCopy) -> bool:
        return copy.note.caught_up_ms >= self._caught_up_since_ms

    def _collect_fetches(self) -> None:
        """Forgets the fetches that have ended, and raises their unexpected errors."""
        for broker_id, fetch in list(self._fetches.items()):
            if fetch.future.done():
                del self._fetches[broker_id]
                fetch.future.result()

    def _start_fetches(self, due: list[PartitionCopy]) -> None:
        """Starts a fetch for each leader of these partitions that has none running."""
        busy = {copy.name for fetch in self._fetches.values() for copy in fetch.copies}
        by_leader: dict[int, list[PartitionCopy]] = {}
        for copy in due:
            if copy.name not in busy:
                leader = self._migration.source.leader_of(copy.name)
                by_leader.setdefault(leader, []).append(copy)

        for broker_id, copies in by_leader.items():
            if broker_id not in self._fetches:
                random.shuffle(copies)  # a response has room only for the first ones
                copies.sort(key=lambda copy: copy.name.topic != SCHEMAS_TOPIC)
                future = self._threads.submit(self._fetch, broker_id, copies)
                self._fetches[broker_id] = _RunningFetch(future, copies)

    def _fetch(self, broker_id: int, copies: list[PartitionCopy]) -> None:
        """Fetches once from a broker, and waits until the records are appended to the copies."""
        positions = self._append_threads.map(PartitionCopy.position, copies)
        ready = {copy: position for copy, position in zip(copies, positions, strict=True) if position is not None}
        asked_ms = now_ms()
        wanted = {copy.name: position for copy, position in ready.items()}
        try:
            fetched = self._migration.source.fetch(broker_id, wanted, _WAIT_MS)
        except KafkaError as error:
            fetched = dict.fromkeys(wanted, error)
        list(self._append_threads.map(lambda copy: copy.take(fetched[copy.name], asked_ms), ready))

    def _copies_to_continue(self) -> list[PartitionCopy]:
        """Returns the copies whose topics are not stopped, and reports problems and progress."""
        copies = list(self._copies.values())
        stopped = {copy.name.topic: copy.note.stopped for copy in copies if copy.note.stopped}
        stopped |= self._topic_problems
        failing = {copy.name.topic: copy.note.error for copy in copies if copy.has_failed_for(REFRESH_S)}
        for topic in {copy.name.topic for copy in copies} | stopped.keys():
            self._reports.report(f"topic {topic}", stopped.get(topic) or failing.get(topic, ""))

        wanted = [copy for copy in copies if copy.name.topic not in stopped]
        self._report_progress(wanted)
        return wanted

    def _report_progress(self, copies: list[PartitionCopy]) -> None:
        copied = sum(copy.copied for copy in copies)
        left = sum(max(0, copy.note.source_end - copy.end) for copy in copies)
        caught_up = sum(self._has_caught_up(copy) for copy in copies)
        self.progress = Progress(copied, copied + left, caught_up, len(copies))
        self._on_progress(self.progress)

    # --- topics ----------------------------------------------------------------------------------------------

    def _refresh(self) -> None:
        """Creates and changes topics, and begins or ends the copying of their partitions."""
        self._has_changed_topics = False
        pairs = survey(self._migration, checks_patterns=False)
        refusals = {pair.name: self._complete(pair) for pair in pairs if pair.lacks_something}
        self._has_changed_topics = not all(refusals.values())  # the next survey has them

        promoted = (pair.target for pair in pairs if pair.target is not None and pair.is_promoted)
        self._promoted = {name: end for topic in promoted for name, end in topic.promoted_at.items()}

        problems = {}
        for pair in pairs:
            if problem := pair.problem or refusals.get(pair.name):
                problems[pair.name] = problem
        copies = self._copies_of([pair for pair in pairs if pair.name not in problems and not pair.is_promoted])

        # Nothing else would clear the problem of a topic that was deleted or promoted.
        for topic in {name.topic for name in self._copies} | self._topic_problems.keys():
            if topic not in problems and TopicPartition(topic, 0) not in copies:
                self.problems.pop(f"topic {topic}", None)
        self._copies = copies
        self._topic_problems = problems
        if problems:
            wait([self._background[self._write_notes]])  # or older notes could replace these
            self._noted_topics = self._note_topic_problems(problems)

    def _copies_of(self, pairs: list[Pair]) -> dict[TopicPartition, PartitionCopy]:
        """Returns a copy for each partition of these topics. Those that are already running are kept."""
        notes = None  # read only if a copy is new
        copies = {}
        for pair in pairs:
            for name in pair.partitions:
                assert pair.source is not None and pair.target is not None
                copy = self._copies.get(name)
                if copy is None or copy.target_id != pair.target.info.topic_id:
                    if notes is None:
                        notes = self._migration.target.notes()
                    copy = PartitionCopy(self._migration, pair, name, notes.get(name, Note()))
                copy.settings = pair.source.settings
                copies[name] = copy
        return copies

    def _complete(self, pair: Pair) -> str:
        """Gives Klamm the topic, partitions and settings that it lacks. Returns why it has refused, or ""."""
        assert pair.source is not None
        admin = self._migration.target.admin
        try:
            if pair.target is None:
                admin.create_topics([NewTopic(pair.name, pair.source.partitions, topic_configs=pair.changes)])
                self._on_event(f"Created the copy {pair.name}.")
                return ""
            if pair.changes:
                admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, pair.name, pair.changes)])
            if len(pair.partitions) < pair.source.partitions:
                admin.create_partitions({pair.name: pair.source.partitions}, force=True)  # a copy follows its source
        except KafkaError as error:
            return f"Klamm has refused it: {error}"
        return ""

    # --- in the background -----------------------------------------------------------------------------------

    def _keep_up(self) -> None:
        if self._is_upkeep_due:
            self._is_upkeep_due = False
            self._upkeep.refresh(self._copies)
        self._upkeep.apply_cut(self._copies, self._topic_problems)

    def _start(self, work: Callable[[], None]) -> None:
        """Starts work in the background, unless the same work is still running."""
        if (last := self._background.get(work)) is not None:
            if not last.done():
                return
            last.result()
        self._background[work] = self._threads.submit(work)

    def _write_notes(self, *, is_running: bool = True) -> None:
        """Stores the note of each partition, and renews those of promotions, which would otherwise expire."""
        copies = self._copies
        target = self._migration.target
        problems = dict(self.problems)  # other threads change them
        with_own_note = {f"topic {name.topic}" for name in copies}
        with_own_note |= {f"topic {topic}" for topic in self._noted_topics}
        others = "; ".join(f"{what}: {problem}" for what, problem in problems.items() if what not in with_own_note)
        warnings = " ".join(warning for listed in list(self._reports.warnings.values()) for warning in listed)

        notes = {}
        for name, copy in copies.items():
            note = replace(
                copy.note,
                copier_ms=now_ms() if is_running else 0,
                error=copy.note.error if copy.has_failed_for(REFRESH_S) else "",
                copier_problems=others if name.partition == 0 else "",
                copier_warnings=warnings if name.partition == 0 else "",
            )
            notes[name] = OffsetAndMetadata(copy.end, note.encode())
        self._reports.attempt("notes", lambda: target.commit(NOTES, notes))
        with suppress(KafkaError):  # the topic was deleted
            target.commit(PROMOTIONS, self._promoted)

    def _note_topic_problems(self, problems: Mapping[str, str]) -> set[str]:
        """Adds these problems to the notes of their copies, for the commands that cannot ask the source.

        Returns the topics that have such notes.
        """
        target = self._migration.target
        notes = {}
        for name, commit in target.admin.list_consumer_group_offsets(NOTES).items():
            if name.topic in problems:
                note = replace(Note.decode(commit.metadata), topic_problem=problems[name.topic], copier_ms=0)
                notes[name] = OffsetAndMetadata(commit.offset, note.encode())
        target.commit(NOTES, notes)
        return {name.topic for name in notes}
