"""Collects the logs of partitions without a leader, and proposes their elections (rules 37 and 38, KIP-966).

Nobody has to be asked: a broker that sees a partition without a leader describes its log in its next heartbeat, and
again to each new active controller and after a repair. The log cannot grow or shrink until there is a leader, so a
description is good for as long as the leader epoch and the broker epoch last. The command has only the result, and
these epochs.

A leader that its followers cannot reach is deposed, and the comparison then passes it over.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ...cluster.features import SYNCED_LEADERS_VERSION
from ...cluster.image import MetadataImage, PartitionImage, TopicImage
from ...node.problems import Finding, Problems
from ...proto.command_pb2 import Command, DeposeLeadersCommand, ElectByLogsCommand, ElectLeadersCommand
from ...proto.controller_pb2 import BrokerHeartbeat
from ...proto.identifiers import BrokerId
from ...proto.problems_pb2 import ProblemKind
from ..decisions.election import LiveBrokers, TopicRules
from ..decisions.limits import ENTRIES_PER_COMMAND_MAX
from .described_log import DescribedLog
from .leaderless import GRACE_MS, TIMEOUT_MS, Choice, Leaderless, Reason, Wait
from .reachability import Reachability
from .wording import what_may_be_lost, what_was_chosen, why_it_is_unreachable, why_it_waits

logger = logging.getLogger(__name__)

ELECTIONS_MAX: Final = 2_000
"""Per command. Brokers begin to lead these while the next ones are decided."""
RETRY_MS: Final = 100
"""After a command that left a partition without a leader."""
QUIET_MS: Final = 1_000
"""Shorter waits are not shown."""
DEPOSE_AGAIN_MS: Final = 30_000
"""A partition's leader is deposed for being unreachable at most this often."""
_NEVER: Final = 2**63

type _Key = tuple[bytes, int]


class _Answer(NamedTuple):
    broker_epoch: int
    log: DescribedLog
    has_failed: bool
    is_damaged: bool
    is_unclean_start: bool


@dataclass(slots=True)
class _Vacancy:
    """One leader epoch without a leader."""

    topic: str
    partition: PartitionImage
    answers: dict[BrokerId, _Answer] = field(default_factory=dict)
    absent: dict[BrokerId, int] = field(default_factory=dict)  # their disks are missing, under these broker epochs
    heard: set[BrokerId] = field(default_factory=set)  # have been active with an answer
    heard_ms: int | None = None  # when the last of them was added; a broker that keeps restarting counts once
    due_ms: int = 0  # when to decide again
    wait: Wait | None = None
    is_shown: bool = False  # among the problems
    result: tuple[BrokerId, str] | None = None  # the proposed leader, and what to tell if it is elected


class UncleanRecovery:
    """One per controller. It holds nothing while the controller is not active."""

    def __init__(self, problems: Problems, *, grace_ms: int = GRACE_MS, timeout_ms: int = TIMEOUT_MS) -> None:
        self._problems = problems
        self._grace_ms = grace_ms
        self._timeout_ms = timeout_ms
        self._begin()

    def _begin(self) -> None:
        self._image = MetadataImage.empty()
        self._live = LiveBrokers.of(self._image)
        self._vacancies: dict[_Key, _Vacancy] = {}
        self._due_ms = _NEVER  # no vacancy is due before
        self._proposed: list[_Vacancy] | None = None  # while a command is under way
        self._reachability = Reachability()
        self._depose_ms = _NEVER  # when to look for unreachable leaders
        self._deposed_ms: dict[_Key, int] = {}
        self._crowded: set[int] = set()
        # The metadata at each broker's last heartbeat, or when this controller became active.
        self._last_heard: dict[BrokerId, MetadataImage] = {}
        self._in_doubt: set[tuple[str, int]] = set()  # the partitions with the notice RECORDS_IN_DOUBT

    @property
    def unreachable_brokers(self) -> frozenset[int]:
        """The brokers that some other one cannot reach. They should get no leadership back."""
        return self._reachability.unreachable

    def resigned(self) -> None:
        """Forgets all elections, because another controller is or will be active."""
        for problem in self._problems.current():
            if problem.kind in (ProblemKind.ELECTION_WAITS, ProblemKind.RECORDS_IN_DOUBT):
                self._problems.clear(problem.kind, problem.topic, problem.partition)
        self._show_unreachable(())
        self._begin()

    def image_changed(self, image: MetadataImage) -> None:
        """Takes the metadata: when the controller becomes active, and after each command."""
        old, self._image = self._image, image
        if image.topics is not old.topics:
            for topic in old.topics.values() if self._vacancies or self._in_doubt else ():
                if topic.topic_id not in image.topic_names:
                    for partition in topic.partitions:
                        self._close((topic.topic_id.bytes, partition.partition), None)
                        self._show_doubt(topic.name, partition.partition, ())
            for name, topic in image.topics.items():
                if old.topics.get(name) is not topic:
                    self._take_topic(topic)
        if image.brokers is not old.brokers:
            self._live = LiveBrokers.of(image)
            self._last_heard = {broker_id: self._last_heard.get(broker_id, image) for broker_id in image.brokers}
            for broker_id in old.brokers:
                if broker_id not in self._live.active:
                    self._reachability.reported(broker_id, (), ())
            self._depose_ms = 0
        if image.brokers is not old.brokers or image.configs is not old.configs:
            for vacancy in self._vacancies.values():
                vacancy.due_ms = self._due_ms = 0

    def heartbeat(self, heartbeat: BrokerHeartbeat) -> None:
        """Takes what a heartbeat of the broker's current registration says."""
        broker_id = BrokerId(heartbeat.broker_id)
        broker_epoch = heartbeat.broker_epoch
        is_active = broker_id in self._live.active
        self._last_heard[broker_id] = self._image
        for entry in heartbeat.leaderless_logs:
            vacancy = self._vacancies.get((entry.topic_id, entry.partition))
            if vacancy is None or vacancy.partition.leader_epoch != entry.leader_epoch:
                continue
            if entry.absent:
                vacancy.absent[broker_id] = broker_epoch
                vacancy.due_ms = self._due_ms = 0
            else:
                vacancy.absent.pop(broker_id, None)
                log = DescribedLog.from_message(entry.log)
                vacancy.answers[broker_id] = _Answer(
                    broker_epoch, log, entry.failed, entry.damaged, heartbeat.unclean_start
                )
                # A starting broker answers before it is active. Until then it is awaited, and the grace goes on.
                if is_active or vacancy.wait is None or vacancy.wait.reason is not Reason.GRACE:
                    vacancy.due_ms = self._due_ms = 0
        if is_active and self._reachability.reported(
            broker_id, heartbeat.reachable_brokers, heartbeat.unreachable_brokers
        ):
            self._depose_ms = 0
        if heartbeat.disk.crowded:
            self._crowded.add(broker_id)
        else:
            self._crowded.discard(broker_id)

    def next_command(self, now_ms: int, is_alive: Callable[[BrokerId], bool]) -> Command | None:
        """Returns a command to propose, without its request id. Call it after each event, and a few times a second.

        There is no further one until `command_ended` is called. `is_alive` tells whether a broker has a session.
        """
        if self._proposed is not None:
            return None
        if now_ms >= self._due_ms:
            alive = frozenset(filter(is_alive, self._image.brokers))
            elections, proposed = self._elections(now_ms, alive)
            if proposed:
                self._proposed = proposed
                return Command(elect_by_logs=elections)
        if now_ms >= self._depose_ms and (deposals := self._deposals(now_ms)).partitions:
            self._proposed = []
            return Command(depose_leaders=deposals)
        return None

    def command_ended(self, now_ms: int) -> None:
        """Notes that the last command was applied or refused, or its outcome is unknown."""
        for vacancy in self._proposed or ():
            vacancy.due_ms = min(vacancy.due_ms, now_ms + RETRY_MS)
        self._due_ms = min(self._due_ms, now_ms + RETRY_MS)
        self._proposed = None

    def best_logs(self, asked: ElectLeadersCommand) -> ElectByLogsCommand:
        """Returns the best of the logs that are known now, for an unclean election that an operator has requested."""
        named = {(partition.topic, partition.partition) for partition in asked.partitions[:ENTRIES_PER_COMMAND_MAX]}
        elections = self._new_elections()
        rules = TopicRules(self._image)
        for vacancy in self._vacancies.values():
            is_meant = asked.all_partitions or (vacancy.topic, vacancy.partition.partition) in named
            if is_meant and len(elections.partitions) < ENTRIES_PER_COMMAND_MAX:
                leaderless = self._leaderless(vacancy, rules)
                leaderless.may_be_unclean = True
                if isinstance(choice := leaderless.choose(), Choice):
                    self._add(elections, vacancy, choice, leaderless)
        return elections

    # --- partitions without a leader -------------------------------------------------------------------------

    def _take_topic(self, topic: TopicImage) -> None:
        topic_id = topic.topic_id.bytes
        vacancies = self._vacancies
        for partition in topic.partitions:
            if partition.evidence.is_unconfirmed or self._in_doubt:
                self._show_doubt(topic.name, partition.partition, partition.replicas_in_doubt)
            if partition.leader is not None and not vacancies:
                continue
            key = (topic_id, partition.partition)
            vacancy = vacancies.get(key)
            if vacancy is not None and vacancy.partition.leader_epoch != partition.leader_epoch:
                self._close(key, partition.leader)
                vacancy = None
            if partition.leader is None and (vacancy is None or vacancy.partition is not partition):
                vacancy = vacancies[key] = vacancy or _Vacancy(topic.name, partition)
                vacancy.partition = partition
                vacancy.due_ms = self._due_ms = 0

    def _show_doubt(self, topic: str, number: int, replicas: Sequence[BrokerId]) -> None:
        if replicas:
            self._in_doubt.add((topic, number))
            self._problems.report(ProblemKind.RECORDS_IN_DOUBT, what_may_be_lost(replicas), topic, number)
        else:
            self._in_doubt.discard((topic, number))
            self._problems.clear(ProblemKind.RECORDS_IN_DOUBT, topic, number)

    def _close(self, key: _Key, leader: BrokerId | None) -> None:
        vacancy = self._vacancies.pop(key, None)
        if vacancy is None:
            return
        self._end_wait(vacancy)
        if vacancy.result is not None and vacancy.result[0] == leader:
            logger.warning("best_log_elected partition=%s-%d result=%r", vacancy.topic, key[1], vacancy.result[1])
            self._problems.report(ProblemKind.BEST_LOG_ELECTED, vacancy.result[1], vacancy.topic, key[1])

    def _elections(self, now_ms: int, alive: frozenset[BrokerId]) -> tuple[ElectByLogsCommand, list[_Vacancy]]:
        elections = self._new_elections()
        rules = TopicRules(self._image)
        proposed: list[_Vacancy] = []
        for vacancy in self._vacancies.values():
            if vacancy.due_ms > now_ms:
                continue
            if len(proposed) == ELECTIONS_MAX:
                break
            vacancy.due_ms = _NEVER
            if self._live.active.isdisjoint(vacancy.answers):
                self._end_wait(vacancy)  # the status says that its brokers are down
                continue
            leaderless = self._leaderless(vacancy, rules)
            if vacancy.heard_ms is None or not vacancy.heard.issuperset(leaderless.logs):
                vacancy.heard.update(leaderless.logs)
                vacancy.heard_ms = now_ms
            leaderless.waited_ms = now_ms - vacancy.heard_ms
            leaderless.is_alive = (alive - self._absent(vacancy) if vacancy.absent else alive).__contains__
            decision = leaderless.decide()
            if isinstance(decision, Choice):
                self._add(elections, vacancy, decision, leaderless)
                proposed.append(vacancy)
            else:
                self._wait(vacancy, decision, leaderless, now_ms)
        self._due_ms = min((vacancy.due_ms for vacancy in self._vacancies.values()), default=_NEVER)
        return elections, proposed

    def _wait(self, vacancy: _Vacancy, wait: Wait, leaderless: Leaderless, now_ms: int) -> None:
        waited_ms = leaderless.waited_ms
        vacancy.wait = wait
        if waited_ms >= QUIET_MS or vacancy.is_shown:
            vacancy.is_shown = True
            topic = vacancy.topic
            number = vacancy.partition.partition
            message = why_it_waits(topic, number, wait, leaderless.logs)
            self._problems.report(ProblemKind.ELECTION_WAITS, message, topic, number)
        # The grace is among the limits, because it is the first to apply once an awaited broker has died.
        limits = (QUIET_MS, self._grace_ms, wait.limit_ms or 0)
        vacancy.due_ms = min((now_ms - waited_ms + limit for limit in limits if limit > waited_ms), default=_NEVER)

    def _end_wait(self, vacancy: _Vacancy) -> None:
        if vacancy.is_shown:
            self._problems.clear(ProblemKind.ELECTION_WAITS, vacancy.topic, vacancy.partition.partition)
        vacancy.wait = None
        vacancy.is_shown = False

    def _absent(self, vacancy: _Vacancy) -> set[BrokerId]:
        """Returns the replicas that count as if their brokers were down (rule 46)."""
        return {replica for replica, epoch in vacancy.absent.items() if self._live.broker_epochs.get(replica) == epoch}

    def _lost_power(self, vacancy: _Vacancy) -> set[BrokerId]:
        """Returns the replicas that were in sync when the brokers of the ELR were last heard from, and have lost power
        since.

        The metadata cannot tell this: while the ISR is large enough, it forgets those that leave it.
        """
        partition = vacancy.partition
        unclean = _unclean_starts(vacancy)
        for eligible in partition.eligible_leader_replicas:
            then = self._last_heard.get(eligible, self._image)
            state = then.partition(partition.topic_id, partition.partition)
            isr = () if state is None else state.isr
            unclean = {
                replica
                for replica in unclean
                if replica in isr and vacancy.answers[replica].broker_epoch >= then.end_offset
            }
        return unclean if partition.eligible_leader_replicas else set()

    def _leaderless(self, vacancy: _Vacancy, rules: TopicRules) -> Leaderless:
        partition = vacancy.partition
        live = self._live
        config = rules.of(vacancy.topic)
        if vacancy.absent:
            live = live.without(self._absent(vacancy))
        logs: dict[BrokerId, DescribedLog] = {}
        away: dict[BrokerId, DescribedLog] = {}
        failed: set[BrokerId] = set()
        shunned = self._reachability.unreachable | self._crowded | live.in_maintenance
        for replica in partition.replicas:
            answer = vacancy.answers.get(replica)
            if answer is not None and answer.broker_epoch == live.broker_epochs.get(replica):
                (logs if replica in live.active else away)[replica] = answer.log
                if answer.has_failed:
                    failed.add(replica)
                if answer.is_damaged:
                    shunned |= {replica}
        successors: list[BrokerId] = []
        last = partition.last_known_leader
        if partition.evidence.is_deposed and last is not None and last in self._reachability.unreachable:
            minimum = config.effective_min_insync_replicas(partition.replication_factor)
            successors = self._reachability.successors(partition, last, live, minimum)
        return Leaderless(
            partition,
            live,
            logs,
            0,
            away,
            failed,
            shunned=shunned,
            unclean_starts=_unclean_starts(vacancy),
            lost_power=self._lost_power(vacancy),
            successors=successors,
            may_be_unclean=config.unclean_leader_election_enable,
            grace_ms=self._grace_ms,
            timeout_ms=self._timeout_ms,
        )

    def _new_elections(self) -> ElectByLogsCommand:
        elections = ElectByLogsCommand()
        for broker_id, broker_epoch in self._live.broker_epochs.items():
            elections.brokers.add(broker_id=broker_id, broker_epoch=broker_epoch)
        return elections

    def _add(self, elections: ElectByLogsCommand, vacancy: _Vacancy, choice: Choice, leaderless: Leaderless) -> None:
        partition = vacancy.partition
        inactive = (replica for replica in partition.replicas if replica not in self._live.active)
        elections.partitions.add(
            topic_id=partition.topic_id.bytes,
            partition=partition.partition,
            partition_epoch=partition.partition_epoch,
            isr=choice.isr,
            uncompared_replicas=inactive if choice.is_unclean else choice.uncompared,
            conflicting_replicas=choice.conflicting,
            has_complete_replica=choice.has_complete_replica,
            unclean=choice.is_unclean,
            last_leader_lost_power=self._image.metadata_version >= SYNCED_LEADERS_VERSION
            and leaderless.last_leader_lost_power,
        )
        message = what_was_chosen(choice, leaderless.logs)
        vacancy.result = None if message is None else (choice.isr[0], message)

    # --- leaders that their followers cannot reach -----------------------------------------------------------

    def _deposals(self, now_ms: int) -> DeposeLeadersCommand:
        deposals = DeposeLeadersCommand()
        live = self._live
        unreachable = sorted(self._reachability.unreachable & live.active)
        self._show_unreachable(unreachable)
        self._deposed_ms = {key: at_ms for key, at_ms in self._deposed_ms.items() if now_ms - at_ms < DEPOSE_AGAIN_MS}
        self._depose_ms = now_ms + QUIET_MS if unreachable else _NEVER
        rules = TopicRules(self._image)
        for topic, partition in self._image.partitions() if unreachable else ():
            leader = partition.leader
            if leader is None or leader not in unreachable or len(deposals.partitions) == ELECTIONS_MAX:
                continue
            key = (topic.topic_id.bytes, partition.partition)
            minimum = rules.of(topic.name).effective_min_insync_replicas(partition.replication_factor)
            if key not in self._deposed_ms and self._reachability.successors(partition, leader, live, minimum):
                self._deposed_ms[key] = now_ms
                deposals.partitions.add(topic_id=key[0], partition=key[1], partition_epoch=partition.partition_epoch)
        if deposals.partitions:
            logger.warning("leaders_unreachable brokers=%s partitions=%d", unreachable, len(deposals.partitions))
        return deposals

    def _show_unreachable(self, unreachable: Iterable[int]) -> None:
        findings = []
        for broker_id in unreachable:
            message = why_it_is_unreachable(self._reachability.unable_to_reach(broker_id, self._image.brokers))
            findings.append(Finding(ProblemKind.LEADER_UNREACHABLE, message, broker_id=broker_id))
        self._problems.update(self, findings)


def _unclean_starts(vacancy: _Vacancy) -> set[BrokerId]:
    return {replica for replica, answer in vacancy.answers.items() if answer.is_unclean_start}
