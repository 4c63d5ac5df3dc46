"""`klamm migrate promote`: turns copies into ordinary topics. Each step can be repeated after a crash."""

import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache

from ..base.escaping import listed
from ..base.wording import time_span
from ..client.structs import EARLIEST, LATEST, ConfigResource, ConfigResourceType
from ..proto.copies import COPY_OF
from ..proto.copy_notes import LAG_MS_MAX, Note, lag_ms
from ..proto.delays import BINDING, INBOX_SUFFIX, REQUIRED_SETTINGS
from ..proto.errors import IllegalStateError
from ..proto.identifiers import NONE_ID
from ..proto.restores import RESTORES, Restore, with_restore
from .copier import Copier
from .dead_letters import queues_of_source
from .delay_pause import delays_paused
from .survey import Migration, Selection
from .target import PROMOTIONS, Target, TargetTopic, now_ms
from .verification import Snapshot, snapshot, verify


@dataclass(slots=True)
class Promotion:
    """The outcome of a promotion. `warnings` are sentences for the user."""

    promoted: list[str] = field(default_factory=list)
    promoted_before: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    ends: dict[str, tuple[int, ...]] = field(default_factory=dict)  # of the partitions of topics that may lack records


def promote(migration: Migration, quiet_s: float, on_event: Callable[[str], None], *, keep_changes: bool) -> Promotion:
    """Copies the rest, checks it, and promotes all chosen topics, or none.

    Their delayed records stay paused at the source, unless the promotion is refused.

    :param quiet_s: for how long the topics must have got no record at the source
    :param keep_changes: accept `Verification.changes`
    :raises IllegalStateError: a topic is still in use at the source, or its copy differs
    """
    migration = replace(migration, topics=_with_unshared_dead_letters(migration))
    first = snapshot(migration)
    waiting = [pair.name for pair in first.pairs if not pair.is_promoted]
    if waiting:
        rest = replace(migration, topics=Selection(waiting, migration.topics.excluded, frozenset()))
        _refuse(_reasons_to_wait(first, first))
        with delays_paused(migration.source, first, on_event):
            _finish_copies(rest, quiet_s, on_event, keep_changes=keep_changes)

    checked = Selection([pair.name for pair in first.pairs], dead_letter_topics=frozenset())
    promotion = promote_as_they_are(migration.target, checked, is_complete=True)
    promotion.warnings += _share_group_warnings(first)
    return promotion


def _with_unshared_dead_letters(migration: Migration) -> Selection:
    """Adds the dead-letter topics to the selection, except those that queues go on writing to at the source."""
    read_queues = cache(lambda: queues_of_source(migration.source))
    chosen = migration.topics.with_dead_letter_topics(read_queues)
    if not chosen.dead_letter_topics:
        return chosen
    queues = read_queues()
    staying = {name for name in queues.topics if not chosen.has(name)} - migration.target.promoted_topics()
    return replace(chosen, dead_letter_topics=chosen.dead_letter_topics - queues.dead_letter_topics(staying))


def promote_as_they_are(target: Target, chosen: Selection, *, is_complete: bool = False) -> Promotion:
    """Promotes without asking the source, and aborts the transactions that are open in the copies.

    :param is_complete: True if the copies are known to have all records of the source
    :raises KafkaConfigurationError: a pattern matches no copy
    """
    topics = chosen.copies_in(target)
    copies = {name: topic for name, topic in topics.items() if topic.copy_of}
    changes = {name: _final_settings(name, topics) for name in copies}

    promotion = Promotion(promoted=sorted(copies), promoted_before=sorted(topics.keys() - copies.keys()))
    if not is_complete:  # an interrupted run has not shown its ends
        forced_before = [name for name in promotion.promoted_before if _was_forced(topics[name])]
        promotion.ends = {name: topics[name].info.restores[-1].ends for name in forced_before}
    promotion.warnings += dict.fromkeys(_noted_warnings(target, copies))
    for topic in copies.values():
        if warning := _expiring(target, topic):
            promotion.warnings.append(warning)

    partitions = [partition for topic in copies.values() for partition in topic.partitions]
    target.commit(PROMOTIONS, target.offsets(partitions, LATEST))
    # An inbox comes after its ladder, and that after its topic, because records move on as soon as they are bound.
    for name in sorted(copies, key=lambda name: (copies[name].is_for_delays, name.endswith(INBOX_SUFFIX))):
        topic = copies[name]
        if not is_complete and not topic.is_for_delays:
            restore = Restore(now_ms(), _ends_of(target, topic))
            changes[name][RESTORES] = with_restore(topic.settings[RESTORES], restore)
            promotion.ends[name] = restore.ends
        target.admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, changes[name])])

    # This comes last, because until now a running copier could have brought another transaction.
    promotion.warnings += _abort_copied_transactions(target, topics)
    return promotion


def _was_forced(promoted: TargetTopic) -> bool:
    """Returns True if a topic's last restore is its promotion, and not an earlier one of its source."""
    if not promoted.info.restores:
        return False
    restore = promoted.info.restores[-1]
    return all(restore.end_of(name.partition) >= offset for name, offset in promoted.promoted_at.items())


def _ends_of(target: Target, copy: TargetTopic) -> tuple[int, ...]:
    """Returns the ends of a copy's partitions. Unlike a listing of offsets, this waits for the last appends."""
    return tuple(target.admin.append_copy(partition, copy.info.topic_id, NONE_ID) for partition in copy.partitions)


def _finish_copies(rest: Migration, quiet_s: float, on_event: Callable[[str], None], *, keep_changes: bool) -> None:
    """Copies the last records, and checks that the source is quiet and equal to the copies. See `promote`."""
    quiet_at = time.monotonic() + quiet_s
    first = snapshot(rest)
    copier = Copier(rest, on_event, on_progress=lambda _: None)
    copier.run(once=True)
    _refuse([f"{what}: {text}" for what, text in copier.problems.items() if what.startswith("topic")])

    verification = verify(rest, reads_all=False)
    time.sleep(max(0.0, quiet_at - time.monotonic()))
    _refuse(_reasons_to_wait(first, snapshot(rest, final=True)))
    _refuse(verification.differences)
    if verification.changes and not keep_changes:  # a group that was reset at the source would skip records
        _refuse([*verification.changes, "Make these equal, or use --keep-changes if they are meant to differ."])


def _noted_warnings(target: Target, copies: Mapping[str, TargetTopic]) -> Iterator[str]:
    """Yields what the copier knew to be wrong with these copies."""
    all_notes = target.notes()
    for name, topic in copies.items():
        notes = [all_notes.get(partition, Note()) for partition in topic.partitions]
        behind_ms = lag_ms(notes, now_ms())
        if reason := next(filter(None, (note.topic_problem or note.stopped for note in notes)), ""):
            without_advice = reason.partition(". ")[0]
            yield f"Check {name} before you use it, or delete it. Its copy had stopped: {without_advice}."
            yield f"If a program writes to {name}, rewind its group, which may be ahead of its results."
        elif behind_ms is None:
            yield f"The copy {name} is not known to have caught up with the source."
        elif behind_ms > LAG_MS_MAX and not topic.is_for_delays:
            yield f"{name} may lack the records of the last {time_span(behind_ms)}."
        if notes[0].copier_problems:
            yield f"The copier had problems with {notes[0].copier_problems}."


def _abort_copied_transactions(target: Target, topics: Collection[str]) -> list[str]:
    """Aborts the source's transactions that are still open in these topics, and returns a warning for each."""
    warnings = []
    for transaction in target.admin.list_open_transactions():
        partition = transaction.topic_partition
        if partition.topic not in topics:
            continue
        if transaction.is_hidden:
            raise IllegalStateError(
                f"a transaction of the source may still be open in {partition}. Run this again as a user "
                "with the operation Describe on all transactional ids"
            )
        if transaction.is_hanging:
            target.admin.abort_transaction(transaction.abort_spec)
            warnings.append(
                f"Aborted the transaction of producer {transaction.producer.producer_id} in {partition}, from "
                f"offset {transaction.start_offset} on. The source may have committed it."
            )
    return warnings


def _share_group_warnings(source: Snapshot) -> Iterator[str]:
    """Yields a warning for each share group that has not finished all its jobs at the source."""
    for group in source.groups:
        has_records_left = any(
            start.offset < source.bounds[partition].end
            for partition, start in group.offsets.items()
            if partition in source.bounds
        )
        if group.is_share_group and has_records_left:
            yield (
                f"The share group {group.name} has only its start offsets, so finished jobs after those will run again."
            )


def _reasons_to_wait(first: Snapshot, now: Snapshot) -> list[str]:
    """Returns the problems of topics, and all signs that the source was in use between two snapshots."""
    waiting = {pair.name for pair in now.pairs if not pair.is_promoted}
    reasons = [f"{pair.name}: {pair.problem}" for pair in now.pairs if pair.problem]
    delay_bounds = now.delay_bounds
    for name, bounds in now.bounds.items():
        if name.topic not in waiting:
            continue
        if name not in first.bounds:
            reasons.append(f"{name} was copied only now, so it is not known to be quiet; run this again")
        elif name in delay_bounds and bounds.start != first.bounds[name].start:
            reasons.append(f"the source has just moved delayed records from {name}; run this again")
        elif bounds.end != first.bounds[name].end:
            reasons.append(f"{name} still gets records at the source; stop its producers")
        elif bounds.stable < bounds.end:
            reasons.append(f"{name} has an open transaction at the source; wait until it has ended or timed out")

    earlier_offsets = {group.name: group.offsets for group in first.groups}
    way_out = "stop it and wait until its sessions have timed out, or delete its offsets there"
    running = [group for group in now.groups if group.has_members or group.offsets != earlier_offsets.get(group.name)]
    reasons.extend(f"the group {group.name} is still running at the source; {way_out}" for group in running)
    return reasons


def _refuse(reasons: list[str]) -> None:
    """Raises an `IllegalStateError` if there are any reasons."""
    if reasons:
        raise IllegalStateError(listed("nothing was promoted:", reasons))


def _final_settings(name: str, topics: Mapping[str, TargetTopic]) -> dict[str, str | None]:
    """Returns the changes of settings that promote a copy."""
    if not topics[name].is_for_delays:
        return {COPY_OF: None}
    main = topics.get(name.rpartition(".")[0])
    if main is None:
        raise IllegalStateError(f"nothing was promoted: {name} has delayed records, so promote it with their topic")
    return {COPY_OF: None, BINDING: str(main.info.topic_id), **REQUIRED_SETTINGS}


def _expiring(target: Target, topic: TargetTopic) -> str:
    """Says what retention, which was off until now, may delete at once."""
    retention_ms = int(topic.settings["retention.ms"])
    if "delete" not in topic.settings["cleanup.policy"] or not 0 <= retention_ms < now_ms():
        return ""
    first_kept = target.offsets(topic.partitions, LATEST)  # for partitions in which all records are too old
    first_kept |= target.offsets(topic.partitions, now_ms() - retention_ms)
    starts = target.offsets(topic.partitions, EARLIEST)
    count = sum(max(0, first_kept[name] - start) for name, start in starts.items())
    if count <= 0:
        return ""
    return f"Retention will delete {count} offsets of {topic.info.name}, which are older than retention.ms."
