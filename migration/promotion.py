"""`klamm migrate promote`: turns copies into ordinary topics. Each step can be repeated after a crash."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from ..client.structs import EARLIEST, LATEST, ConfigResource, ConfigResourceType
from ..proto.copies import COPY_OF
from ..proto.delays import BINDING, INBOX_SUFFIX, REQUIRED_SETTINGS
from ..proto.errors import IllegalStateError
from .copier import Copier
from .survey import Migration, Selection
from .target import PROMOTIONS, Target, TargetTopic, now_ms
from .verification import Snapshot, snapshot, verify


@dataclass(slots=True)
class Promotion:
    """`warnings` are sentences for the user."""

    promoted: list[str] = field(default_factory=list)
    promoted_before: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def promote(migration: Migration, quiet_s: float, on_event: Callable[[str], None], *, keep_changes: bool) -> Promotion:
    """Copies the rest, checks it, and promotes all chosen topics, or none.

    :param quiet_s: for how long the topics must have got no record at the source
    :param keep_changes: accept `Verification.changes`
    :raises IllegalStateError: a topic is still in use at the source, or its copy differs
    """
    began, first = time.monotonic(), snapshot(migration)
    waiting = [each.name for each in first.pairs if not each.is_promoted]
    warnings: list[str] = []
    if waiting:
        rest = replace(migration, topics=Selection(waiting))
        _refuse(_reasons_to_wait(first, first))
        copier = Copier(rest, on_event, lambda _: None)
        copier.run(once=True)
        _refuse([f"{what}: {text}" for what, text in copier.problems.items() if what.startswith("topic")])
        found = verify(rest, reads_all=False)
        time.sleep(max(0.0, began + quiet_s - time.monotonic()))
        _refuse(_reasons_to_wait(first, snapshot(rest, final=True)) or found.differences)
        if found.changes and not keep_changes:  # a group that was reset at the source would skip records
            _refuse([*found.changes, "Make these equal, or use --keep-changes if they are meant to differ."])
        warnings += (
            f"The share group {each.name} has only its start offsets, so finished jobs after those will run again."
            for each in first.groups
            if each.is_share_group
            and any(at.offset < first.bounds[name].end for name, at in each.offsets.items() if name in first.bounds)
        )
    done = promote_as_they_are(migration.target, Selection([each.name for each in first.pairs]))
    done.warnings += warnings
    return done


def promote_as_they_are(target: Target, chosen: Selection) -> Promotion:
    """Promotes without asking the source, and aborts the transactions that are open in the copies.

    :raises KafkaConfigurationError: a pattern matches no copy
    """
    admin, topics = target.admin, chosen.copies_in(target)
    copies = {name: each for name, each in topics.items() if each.copy_of}
    changes = {name: _final_settings(name, topics) for name in copies}
    done = Promotion(sorted(copies), sorted(topics.keys() - copies.keys()))
    done.warnings += (note.stopped for name, note in target.notes().items() if note.stopped and name.topic in copies)
    done.warnings += filter(None, (_expiring(target, each) for each in copies.values()))
    target.commit(PROMOTIONS, target.offsets([name for each in copies.values() for name in each.partitions], LATEST))
    # An inbox comes after its ladder, and that after its topic, because records move on as soon as they are bound.
    for name in sorted(copies, key=lambda name: (copies[name].is_for_delays, name.endswith(INBOX_SUFFIX))):
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, changes[name])])
    # Only now, because a running copier could have brought another one.
    for each in admin.list_open_transactions():
        if each.topic_partition.topic in topics and each.is_hidden:
            raise IllegalStateError(
                f"a transaction of the source may still be open in {each.topic_partition}. Run this again as a user "
                "with the operation Describe on all transactional ids"
            )
        if each.topic_partition.topic in topics and each.is_hanging:
            admin.abort_transaction(each.abort_spec)
            done.warnings.append(
                f"Aborted the transaction of producer {each.producer.producer_id} in {each.topic_partition}, from "
                f"offset {each.start_offset} on. The source may have committed it."
            )
    return done


def _reasons_to_wait(first: Snapshot, now: Snapshot) -> list[str]:
    waiting = {each.name for each in now.pairs if not each.is_promoted}
    reasons = [f"{each.name}: {each.problem}" for each in now.pairs if each.problem]
    for name, bounds in now.bounds.items():
        if name.topic not in waiting:
            continue
        if name not in first.bounds:
            reasons.append(f"{name} was copied only now, so it is not known to be quiet; run this again")
        elif bounds.end != first.bounds[name].end:
            reasons.append(f"{name} still gets records at the source; stop its producers")
        elif bounds.stable < bounds.end:
            reasons.append(f"{name} has an open transaction at the source; wait until it has ended or timed out")
    earlier = {each.name: each.offsets for each in first.groups}
    running = [each.name for each in now.groups if each.has_members or each.offsets != earlier.get(each.name)]
    way_out = "stop it, or delete its offsets there"
    return [*reasons, *(f"the group {name} is still running at the source; {way_out}" for name in running)]


def _refuse(reasons: list[str]) -> None:
    if reasons:
        raise IllegalStateError("\n  ".join(("nothing was promoted:", *reasons)))


def _final_settings(name: str, topics: Mapping[str, TargetTopic]) -> dict[str, str | None]:
    main = topics.get(name.rpartition(".")[0])
    if not topics[name].is_for_delays:
        return {COPY_OF: None}
    if main is None:
        raise IllegalStateError(f"nothing was promoted: {name} has delayed records, so promote it with their topic")
    return {COPY_OF: None, BINDING: str(main.info.topic_id), **REQUIRED_SETTINGS}


def _expiring(target: Target, topic: TargetTopic) -> str:
    """Says what retention, which was off until now, may delete at once."""
    retention_ms = int(topic.settings["retention.ms"])
    if "delete" not in topic.settings["cleanup.policy"] or not 0 <= retention_ms < now_ms():
        return ""
    kept = target.offsets(topic.partitions, LATEST) | target.offsets(topic.partitions, now_ms() - retention_ms)
    count = sum(kept[name] - start for name, start in target.offsets(topic.partitions, EARLIEST).items())
    text = f"Retention will delete {count} offsets of {topic.info.name}, which are older than retention.ms."
    return text if count > 0 else ""
