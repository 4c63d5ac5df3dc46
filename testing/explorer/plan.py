"""Plans which faults to try, and in which order.

Only faults that a correct program must survive are here. A group's errors are never made up: a client that is told of a
rebalance that does not happen waits for it. So members are really evicted, and groups really rebalance.

Each trial has a rank, and low ranks come first. Up to about 5 are the faults that find the usual bugs. From 12 on are
those that client libraries handle without the program, at the cost of their back-off time.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from ...faults.fault_rule import Action, FaultRule, Selector
from ..bad_record import VALUES, BadRecord, BadRecordKind
from .options import Options
from .targets import READING_APIS, Target, find_targets
from .trial import MIXED, REFUSAL, Cause, Run, Trial, family_of, kind_of

_LOSE_REQUEST: Final = Action(kind="lose_request")
_LOSE_RESPONSE: Final = Action(kind="lose_response")
_KILL: Final = Action(kind="kill")
_KILL_AFTER: Final = Action(kind="kill", after_work=True)
_KILL_BROKER: Final = Action(kind="kill_broker")
_LOSE_BROKER: Final = Action(kind="lose_broker")
_EVICT: Final = Action(kind="evict")
_REBALANCE: Final = Action(kind="rebalance")
_REFUSE: Final = Action(kind="error", error=REFUSAL)
_SECOND_COPY: Final = Action(kind="second_copy")
_SLOW: Final = Action(kind="delay", seconds=2.0, after_work=True)
_NOT_LEADER: Final = Action(kind="error", error="NOT_LEADER_OR_FOLLOWER")
_NOT_COORDINATOR: Final = Action(kind="error", error="NOT_COORDINATOR")
_TIMED_OUT: Final = Action(kind="error", error="REQUEST_TIMED_OUT", after_work=True)
_LATE: Final = Action(kind="late", seconds=0.3)
_LOADING: Final = Action(kind="error", error="COORDINATOR_LOAD_IN_PROGRESS", whole_response=True)

_RANKS: Final[dict[str, dict[Action, float]]] = {
    "Produce": {
        _KILL: 2,
        _REFUSE: 3,
        _KILL_AFTER: 4,
        _SECOND_COPY: 5,
        _LOSE_RESPONSE: 6,
        _EVICT: 6,
        _SLOW: 7,
        _NOT_LEADER: 8,
        _TIMED_OUT: 9,
        Action(kind="kill_broker", after_work=True): 9,
        _LOSE_BROKER: 12,
        _REBALANCE: 6.5,
        _LOSE_REQUEST: 10,
        _LATE: 11,
        Action(kind="move_leader"): 11,
    },
    "OffsetCommit": {
        _KILL: 1,
        _KILL_AFTER: 1.5,
        _EVICT: 2.5,
        _REBALANCE: 7,
        _SECOND_COPY: 7.5,
        _LOSE_RESPONSE: 8,
        _LOSE_REQUEST: 9,
        _NOT_COORDINATOR: 10,
        Action(kind="move_coordinator"): 11,
        _SLOW: 12,
        _KILL_BROKER: 13,
    },
    "EndTxn": {_KILL: 1, _KILL_AFTER: 2.5, _LOSE_RESPONSE: 6, _SLOW: 8, _NOT_COORDINATOR: 11, _KILL_BROKER: 13},
    "TxnOffsetCommit": {
        _EVICT: 2.5,
        _SECOND_COPY: 5,
        _KILL_AFTER: 7,
        _REBALANCE: 9,
        _LOSE_RESPONSE: 11,
        _NOT_COORDINATOR: 13,
    },
    "AddOffsetsToTxn": {_LOSE_RESPONSE: 12},
    "AddPartitionsToTxn": {_LOSE_RESPONSE: 12},
    "InitProducerId": {_LOSE_RESPONSE: 12},
    "Fetch": {_KILL: 5.5, _LOSE_RESPONSE: 10, _NOT_LEADER: 11, Action(kind="move_leader"): 13},
    "ShareAcknowledge": {_KILL: 1, _LOSE_REQUEST: 2.5, _LOSE_RESPONSE: 6, Action(kind="move_leader"): 8},
    "ShareFetch": {_KILL: 5.5, _LOSE_REQUEST: 7, _LOSE_RESPONSE: 10, Action(kind="move_leader"): 13},
    "OffsetFetch": {_LOADING: 9, _LOSE_RESPONSE: 13},
    "ListOffsets": {_NOT_LEADER: 11},
    "Heartbeat": {_EVICT: 7, _REBALANCE: 8},
    "ConsumerGroupHeartbeat": {_EVICT: 7, _REBALANCE: 8},
    # A lost response would leave a member without a client, and the group would wait for its session to end.
    "JoinGroup": {_NOT_COORDINATOR: 14},
    "SyncGroup": {_LOSE_REQUEST: 14},
    "FindCoordinator": {Action(kind="error", error="COORDINATOR_NOT_AVAILABLE"): 14},
    "Metadata": {Action(kind="delay", seconds=0.5): 14},
}
_WITHOUT_IDEMPOTENCE: Final[dict[Action, float]] = {_LOSE_RESPONSE: 0, _NOT_LEADER: 3, _TIMED_OUT: 6, _LATE: 7}
_WITHOUT_ALL_ACKS: Final[dict[Action, float]] = {_LOSE_BROKER: 1, _LOSE_REQUEST: 4}
_BAD_RECORDS: Final[dict[BadRecordKind, float]] = {
    "duplicate": 2,
    "aborted": 2,
    "malformed": 4.5,
    "null": 5.5,
    "no_fields": 7,
    "empty": 10,
}
_RANK_PER_OCCURRENCE: Final = 3.2
_RANK_OF_RESTART_PAIRS: Final = 6.5
_RANK_OF_REFUSAL_KILL: Final = 4.5
_RANK_OF_SLOW_PARTITION: Final = 5.0
_RANK_OF_OUTAGE: Final = 11.5  # it is slow, so quicker faults get their chance first
_RANK_OF_IDLE_OUTAGE: Final = 14.0
_SLOW_PARTITIONS_MAX: Final = 3
_NEVER_MIXED: Final = ("refusal", "bad_record", "outage", "second_copy")
_NEED_RESTARTS: Final = ("kill", "refusal_kill", "second_copy")
_NEED_SEVERAL_BROKERS: Final = ("kill_broker", "move_leader", "move_coordinator")
_COMMIT_WAIT_SECONDS_MAX: Final = 6.0
"""Clients commit automatically every five seconds."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The trials in their order."""

    trials: tuple[Trial, ...]
    notes: tuple[str, ...]
    """Which faults were left out because they do not apply, for the summary."""


def make_plan(baselines: Sequence[Run], options: Options) -> Plan:
    """Plans single faults for what the runs without faults did, and then `options.seeds` mixtures of them."""
    guessed = () if options.inputs or options.clients else _inputs_of(baselines)
    options = replace(options, inputs=options.inputs or guessed)
    targets = find_targets([run.requests for run in baselines], options.clients, options.inputs)
    impossible = _impossible_families(baselines[-1], targets, options)
    allowed = options.families - impossible.keys()
    may_kill = "kill" not in impossible and ("kill" in allowed or "slow_partition" in options.named)
    ranked = [
        *(candidate for target in targets for candidate in _faults_at(target, baselines[-1])),
        *(candidate for target in targets for candidate in _slow_partitions(target, baselines[-1], may_kill)),
        *_outages(targets, baselines[-1], options.outage_seconds),
        *_bad_records(baselines, options),
        *_restart_pairs(targets),
    ]
    ranked = sorted(
        (candidate for candidate in ranked if allowed >= _families(candidate[1])), key=lambda candidate: candidate[0]
    )
    trials = dict.fromkeys([*(trial for _, trial in ranked), *_mixtures(ranked, options)])
    notes = dict.fromkeys(note for family, note in impossible.items() if family in options.families and note)
    notes |= {f"Writes to {topic!r} were not hit: they come from the test, and no program.": None for topic in guessed}
    return Plan(tuple(trials), tuple(notes))


def _families(trial: Trial) -> set[str]:
    return set(map(family_of, trial)) if kind_of(trial) == MIXED else {kind_of(trial)}


def _inputs_of(baselines: Sequence[Run]) -> tuple[str, ...]:
    """Returns the topics that a program reads and only the test writes to, with a client that is not under test."""

    def topics(run: Run, *apis: str, of_programs: bool) -> set[str]:
        requests = (
            request
            for request in run.requests
            if request.api in apis and (request.port in run.program_ports) == of_programs
        )
        return {partition.topic for request in requests for partition in request.partitions}

    inputs = (
        topics(run, *READING_APIS, of_programs=True)
        & topics(run, "Produce", of_programs=False) - topics(run, "Produce", of_programs=True)
        for run in baselines
    )
    return tuple(sorted(set.intersection(*inputs)))


def _impossible_families(baseline: Run, targets: Sequence[Target], options: Options) -> dict[str, str]:
    """Returns the families that do not apply, each with a note for the user or an empty text."""
    apis = {target.api for target in targets}
    reasons: dict[str, str] = {}
    if baseline.programs == "none":
        reasons |= dict.fromkeys(
            _NEED_RESTARTS, "No program was killed or copied: the kit runs none that it may restart."
        )
    elif baseline.programs == "finished" and not apis & READING_APIS and "kill" not in options.named:
        note = "No program was killed: one that only writes and then ends may have no way to resume."
        reasons |= dict.fromkeys(_NEED_RESTARTS, note)
    if not apis & {"JoinGroup", "ConsumerGroupHeartbeat"}:
        reasons |= dict.fromkeys(("evict", "rebalance", "second_copy"), "")
    if baseline.brokers < 2:
        reasons |= dict.fromkeys(
            _NEED_SEVERAL_BROKERS, "No broker was killed and no leader moved: there is one broker."
        )
    return reasons


def _faults_at(target: Target, baseline: Run) -> Iterator[tuple[float, Trial]]:
    ranks = dict(_RANKS.get(target.api, {}))
    if target.api == "Produce":
        if any(partition.producer_id is None for request in target.requests for partition in request.partitions):
            ranks |= _WITHOUT_IDEMPOTENCE
        if any(request.acks in (0, 1) for request in target.requests):
            ranks |= _WITHOUT_ALL_ACKS
        if target.requests[0].transactional_id is not None:
            del ranks[_SECOND_COPY]  # the copy would only wait for the offsets of the open transaction
    for action, rank in ranks.items():
        for place, nth in enumerate(target.occurrences()):
            is_unwritten = target.api == "Produce" and action == _KILL
            chosen = replace(action, seconds=_seconds_to_commit(target, nth, baseline)) if is_unwritten else action
            # In a topic that holds state, a later write replaces a lost one, so only the loss of the last write shows.
            is_last_refusal = action.error == REFUSAL and nth == len(target.requests)
            later = min(place, 0.25) if is_last_refusal else place
            rule = FaultRule(replace(target.selector, nth=nth), chosen)
            yield rank + later * _RANK_PER_OCCURRENCE, (rule,)
            if action == _REFUSE:
                # The next write may be the program's own retry of a record that by now it has only in memory.
                kill = replace(_KILL, seconds=_seconds_to_commit(target, nth, baseline))
                pair = (rule, FaultRule(replace(target.selector, nth=nth + 1), kill))
                yield _RANK_OF_REFUSAL_KILL + later * _RANK_PER_OCCURRENCE, pair


def _slow_partitions(target: Target, baseline: Run, may_kill: bool) -> Iterator[tuple[float, Trial]]:
    """Returns faults that let the records of a topic's other partitions overtake those of one."""
    if target.api not in ("Fetch", "Produce"):
        return
    used = _used_partitions(target)
    for place, partition in enumerate(used[:_SLOW_PARTITIONS_MAX] if len(used) > 1 else ()):
        rank = _RANK_OF_SLOW_PARTITION + place
        selector = replace(target.selector, partition=partition)
        if baseline.brokers > 1:
            yield rank, (FaultRule(replace(selector, times=2), Action(kind="delay", seconds=2.0)),)
        elif target.api == "Fetch":  # a delay would hold up all partitions of the only broker
            yield rank, (FaultRule(replace(selector, times=4), _NOT_LEADER),)
        if target.api == "Produce" and may_kill:  # it may commit what the faster partitions have acknowledged
            yield rank - 0.5, (FaultRule(selector, replace(_KILL, seconds=_seconds_to_commit(target, 1, baseline))),)


def _outages(targets: Sequence[Target], baseline: Run, seconds: float) -> Iterator[tuple[float, Trial]]:
    """Returns an outage for each reader and each writer, which begins with its first request."""
    for target in targets:
        if target.api not in (*READING_APIS, "Produce"):
            continue
        selector = target.selector
        used = _used_partitions(target)
        if target.api == "Fetch" and len(used) > 1 and baseline.brokers > 1:
            # The other brokers still deliver, because a reader may begin to count the silence at its first record.
            selector = replace(selector, partition=used[-1])
        # Most searches get to only one reader, which should not be that of a framework's idle internal topic.
        rank = _RANK_OF_OUTAGE if used else _RANK_OF_IDLE_OUTAGE
        yield rank, (FaultRule(selector, Action(kind="outage", seconds=seconds)),)


def _used_partitions(target: Target) -> list[int]:
    """Returns the sorted numbers of the partitions in which the target has read or written records."""
    parts = (partition for request in target.requests for partition in request.partitions)
    used = {
        partition.partition or 0
        for partition in parts
        if partition.records and target.selector.selects(partition.topic, None)
    }
    return sorted(used)


def _seconds_to_commit(target: Target, nth: int, baseline: Run) -> float:
    """Returns how long a program gets to commit what it has not yet written, before it is killed."""
    began = [request.began for request in baseline.requests if target.selector.matches(request)][nth - 1]
    later = (request.began for request in baseline.requests if request.api == "OffsetCommit" and request.began > began)
    return round(min(1.5 * (next(later, began) - began) + 0.3, _COMMIT_WAIT_SECONDS_MAX), 1)


def _bad_records(baselines: Sequence[Run], options: Options) -> Iterator[tuple[float, Trial]]:
    last = baselines[-1]
    fetches = (request for request in last.requests if request.api in READING_APIS)
    read = {partition.topic for fetch in fetches for partition in fetch.partitions}
    seeded = [
        topic if all(topic in run.seeded for run in baselines) else None for topic in last.seeded if topic in read
    ]
    for kind, rank in _BAD_RECORDS.items():
        for topic in dict.fromkeys(seeded):
            yield rank, (BadRecord(topic, kind),)
        for topic in options.inputs:
            if kind in VALUES and topic not in last.seeded:
                yield rank, (FaultRule(Selector(api="Produce", topic=topic), Action(kind="bad_record", record=kind)),)


def _restart_pairs(targets: Sequence[Target]) -> Iterator[tuple[float, Trial]]:
    """Returns pairs of faults. A refused OffsetFetch matters only if there is a committed offset to find, so it follows
    a kill or an eviction.
    """
    for fetch in (target for target in targets if target.api == "OffsetFetch"):
        refused = FaultRule(replace(fetch.selector, nth=len(fetch.requests) + 1), _LOADING)
        for commit in targets:
            if commit.api in ("OffsetCommit", "TxnOffsetCommit") and commit.selector.group == fetch.selector.group:
                selector = replace(commit.selector, nth=commit.occurrences()[0])
                yield _RANK_OF_RESTART_PAIRS, (FaultRule(selector, _KILL), refused)
                yield _RANK_OF_RESTART_PAIRS + 1, (FaultRule(selector, _EVICT), refused)


def _mixtures(ranked: Sequence[tuple[float, Trial]], options: Options) -> Iterator[Trial]:
    """Returns two or three faults for each seed, preferring the promising ones. Faults that excuse a failure are never
    mixed with others, nor is a second copy, whose own requests the others would hit.
    """
    pool = [
        (trial[0], 1 / (2 + rank))
        for rank, trial in ranked
        if len(trial) == 1 and isinstance(trial[0], FaultRule) and family_of(trial[0]) not in _NEVER_MIXED
    ]
    for seed in range(options.seed, options.seed + options.seeds if pool else 0):
        dice = Random(seed)
        drawn = dice.choices([rule for rule, _ in pool], [weight for _, weight in pool], k=dice.choice((2, 3)))
        # One request takes one fault, and a cluster of three survives the loss of one broker.
        distinct: dict[object, Cause] = {
            "broker" if family_of(rule) == "kill_broker" else rule.selector: rule for rule in drawn
        }
        if len(distinct) > 1:
            yield tuple(distinct.values())
