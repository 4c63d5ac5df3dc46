"""A small world: one KIP-848 group, realistic consumers, a coordinator that crashes, and lost messages.

Requests of one member are never reordered: a connection is answered in order, and a client closes it before it uses
another one. KIP-848 has no sequence number by which a coordinator could detect this.
"""

import random
from dataclasses import dataclass, field, replace
from uuid import UUID

from harness.consumer_groups import FakeTopics, GroupUnderTest, heartbeat_request
from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket, Token
from klamm.broker.groups.group_request import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResult,
    GroupState,
    OffsetCommitRequest,
    OffsetToCommit,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset

type TopicPartition = tuple[UUID, int]
SESSION_MS = 45_000
STEPS = 300


@dataclass
class Consumer:
    """A client process: its view of the group, and the partitions that it owns."""

    member_id: str
    instance_id: str | None
    topics: tuple[str, ...]
    regex: str | None
    connection_id: int = 0
    epoch: int = 0
    owned: frozenset[TopicPartition] = frozenset()
    assigned: frozenset[TopicPartition] = frozenset()  # its assignment; it revokes partitions first, then adds others
    says_all: bool = True  # in the next heartbeat: after a start and after each error
    reported: frozenset[TopicPartition] | None = None  # as of the last heartbeat that was answered
    asked: tuple[int, ConsumerGroupHeartbeatRequest] | None = None  # the request that it waits for
    paused_until_ms: int = 0
    leaving: int | None = None  # -1 or -2: it is leaving, and asks for nothing else

    def request(self) -> ConsumerGroupHeartbeatRequest:
        if self.leaving is not None:
            return heartbeat_request(self.member_id, self.leaving, group_instance_id=self.instance_id)
        request = heartbeat_request(self.member_id, self.epoch, group_instance_id=self.instance_id)
        if self.says_all or self.epoch == 0:
            request = replace(
                request,
                rebalance_timeout_ms=10_000,
                subscribed_topic_names=self.topics,
                subscribed_topic_regex=self.regex,
            )
        if self.says_all or self.epoch == 0 or self.reported != self.owned:
            by_topic: dict[UUID, list[int]] = {}
            for one, partition in sorted(self.owned):
                by_topic.setdefault(one, []).append(partition)
            request = replace(request, owned_partitions={one: tuple(by_topic[one]) for one in by_topic})
        return request

    def take(self, request: ConsumerGroupHeartbeatRequest, response: ConsumerGroupHeartbeatResult) -> None:
        if response.error in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.GROUP_ID_NOT_FOUND):
            self.epoch, self.says_all, self.owned, self.assigned, self.reported = (
                0,
                True,
                frozenset(),
                frozenset(),
                None,
            )
            return
        if response.error is not ErrorCode.NONE:
            self.says_all = True
            return
        assert response.member_id == self.member_id
        self.epoch = response.member_epoch
        self.says_all = False
        if request.owned_partitions is not None:
            self.reported = frozenset(
                (one, number) for one, all_ in request.owned_partitions.items() for number in all_
            )
        if response.assignment is not None:
            self.assigned = frozenset((one, number) for one, all_ in response.assignment.items() for number in all_)

    def work(self) -> None:
        """One step of the reconciliation: partitions are revoked first, in the application's callback.

        It adds none while a heartbeat with its owned partitions is unanswered: the coordinator may give away partitions
        that the member reported as not owned (KIP-848).
        """
        reported_in_vain = self.says_all or (self.asked is not None and self.asked[1].owned_partitions is not None)
        if self.owned - self.assigned:
            self.owned &= self.assigned
        elif not reported_in_vain:
            self.owned = self.assigned


@dataclass
class ConsumerGroupWorld:
    """The group and everything around it."""

    seed: int
    topics: FakeTopics = field(default_factory=lambda: FakeTopics({"t": 4, "u": 3}))
    consumers: list[Consumer] = field(default_factory=list)
    faults: bool = True

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)
        self.test = GroupUnderTest(self.topics)
        self.log: list[StateRecord] = []
        self.committed = 0  # records that every replica has
        self.on_their_way: list[tuple[Token, int]] = []  # appends in flight, with the log end after each
        self.responses: dict[int, ConsumerGroupHeartbeatResult] = {}
        self.ids = 0
        self.connections = 0
        self.now_ms = 0

    # --- the shell ---

    def carry_out(self, effects: Effects) -> None:
        for effect in effects:
            if isinstance(effect, Reply):
                self.responses[effect.ticket] = effect.response
            elif isinstance(effect, Append):
                if self.faults and self.random.random() < 0.02:
                    self.carry_out(self.test.group.failed(effect.token, ErrorCode.NOT_ENOUGH_REPLICAS, self.now_ms))
                    continue
                self.log += effect.records
                self.test.group.appended(effect.token)
                self.on_their_way.append((effect.token, len(self.log)))

    def commit(self) -> None:
        if self.on_their_way:
            token, end = self.on_their_way.pop(0)
            self.committed = end
            self.carry_out(self.test.group.committed(token, self.now_ms))

    def fail_over(self) -> None:
        """Another coordinator takes over, with all committed records and perhaps some uncommitted ones."""
        ends = [self.committed, *(end for _, end in self.on_their_way)]
        del self.log[self.random.choice(ends) :]
        self.committed = len(self.log)
        self.on_their_way.clear()
        self.test.reload(self.log)
        for consumer in self.consumers:
            if consumer.asked is not None and consumer.asked[0] not in self.responses:
                consumer.asked, consumer.says_all = None, True  # NOT_COORDINATOR, or a closed connection

    # --- the consumers ---

    def start_consumer(self, instance_id: str | None = None) -> None:
        self.ids += 1
        topics = self.random.choice((("t",), ("t", "u"), ("t", "u", "v")))
        regex = self.random.choice((None, None, "[tu]", "v.*"))
        consumer = Consumer(f"m{self.ids}", instance_id, topics, regex)
        self.connect(consumer)
        self.consumers.append(consumer)

    def connect(self, consumer: Consumer) -> None:
        """Closes the consumer's connection, if it has one, and makes another."""
        self.test.closed_connections.add(consumer.connection_id)
        self.connections += 1
        consumer.connection_id = self.connections

    def beat(self, consumer: Consumer) -> None:
        """Sends a heartbeat, or processes the answer to the last one."""
        if self.now_ms < consumer.paused_until_ms:
            return
        if consumer.asked is not None:
            ticket, request = consumer.asked
            response = self.responses.pop(ticket, None)
            if response is not None:
                consumer.asked = None
                if self.faults and self.random.random() < 0.08:
                    consumer.says_all = True  # the answer was lost
                else:
                    consumer.take(request, response)
                    if consumer.leaving is not None:
                        self.consumers.remove(consumer)
            elif self.random.random() < 0.05:
                consumer.asked, consumer.says_all = None, True  # it stopped waiting
            return
        request = replace(consumer.request(), connection_id=consumer.connection_id)
        self.test.tickets += 1
        ticket = self.test.tickets
        consumer.asked = (ticket, request)
        if self.faults and self.random.random() < 0.05:
            consumer.asked, consumer.says_all = None, True  # the request was lost
            return
        self.carry_out(self.test.group.heartbeat(request, Ticket(ticket), self.now_ms))
        if self.faults and self.random.random() < 0.1:  # the network delivers it twice
            self.test.tickets += 1
            self.carry_out(self.test.group.heartbeat(request, Ticket(self.test.tickets), self.now_ms))

    # --- events ---

    def step(self) -> None:
        self.now_ms += self.random.choice((0, 10, 100, 500))
        if self.faults:
            self.mishap()
        for _ in range(3):
            self.random.choice((self.commit, self.tick, self.work, self.heartbeat, self.heartbeat))()
            self.check()

    def tick(self) -> None:
        deadline_ms = self.test.group.next_deadline_ms()
        if deadline_ms is not None and deadline_ms <= self.now_ms:
            self.carry_out(self.test.group.tick(self.now_ms))

    def work(self) -> None:
        if self.consumers:
            self.random.choice(self.consumers).work()

    def heartbeat(self) -> None:
        if self.consumers:
            self.beat(self.random.choice(self.consumers))

    def mishap(self) -> None:
        draw = self.random.random()
        if draw < 0.02 and len(self.consumers) < 9:
            taken = {consumer.instance_id for consumer in self.consumers}
            free = [one for one in ("i1", "i2", None, None, None) if one is None or one not in taken]
            self.start_consumer(self.random.choice(free))
        elif draw < 0.03:
            self.fail_over()
        elif draw < 0.035 and self.consumers:
            killed = self.random.choice(self.consumers)
            self.consumers.remove(killed)
            self.test.closed_connections.add(killed.connection_id)
        elif draw < 0.045 and self.consumers:
            consumer = self.random.choice(self.consumers)
            consumer.leaving = -1 if consumer.instance_id is None else self.random.choice((-1, -2))
            consumer.owned = consumer.assigned = frozenset()  # it gives up everything before it reports that
        elif draw < 0.05 and self.consumers:
            self.random.choice(self.consumers).paused_until_ms = self.now_ms + SESSION_MS + 1_000
        elif draw < 0.06:
            counts = dict(self.topics.counts)
            name = self.random.choice(("t", "u", "v", "v1"))
            counts[name] = min(counts.get(name, 0) + 1, 6)
            if self.random.random() < 0.2:
                del counts[name]
            generation = "2" if self.random.random() < 0.05 else self.topics.generation
            self.topics = FakeTopics(counts, self.topics.version + 1, generation)
            self.test.topics = self.topics
            self.carry_out(self.test.group.metadata_changed(self.now_ms))
        elif draw < 0.065 and self.consumers:
            consumer = self.random.choice(self.consumers)
            consumer.topics, consumer.says_all = self.random.choice((("t",), ("u",), ("t", "u"))), True
        elif draw < 0.08 and self.consumers:
            self.connect(self.random.choice(self.consumers))

    # --- the oracle ---

    def check(self) -> None:
        """Checks rule 22, as clients see it and as the coordinator reports it."""
        members = self.test.group._state.members
        held: dict[TopicPartition, str] = {}
        held_by: dict[str, set[TopicPartition]] = {}
        for member in members.values():
            held_by[member.member_id] = set()
            for assignment in (member.assigned_partitions, member.partitions_pending_revocation):
                for one, partitions in assignment.items():
                    for partition in partitions:
                        assert (one, partition) not in held, f"seed {self.seed}: two members hold {partition} of {one}"
                        held[one, partition] = member.member_id
                        held_by[member.member_id].add((one, partition))
        for consumer in self.consumers:
            if consumer.member_id in members:
                surplus = consumer.owned - held_by[consumer.member_id]
                assert not surplus, f"seed {self.seed}: {consumer.member_id} owns {surplus} which are not its own"
                self._check_commit(consumer)
            elif members and consumer.owned:
                commit = OffsetCommitRequest("g", consumer.epoch, consumer.member_id, consumer.instance_id, ())
                refused = self.test.group.check_offset_commit(commit, self.now_ms)
                assert refused is ErrorCode.UNKNOWN_MEMBER_ID, f"seed {self.seed}: a fenced member may commit"

    def _check_commit(self, consumer: Consumer) -> None:
        """A member may commit offsets of partitions that it owns, even before it knows its newest epoch (KIP-1251)."""
        offsets = tuple(
            OffsetToCommit(name, partition, Offset(1), None, "")
            for one, partition in consumer.owned
            if (name := self.topics.name_of(one)) is not None
        )
        commit = OffsetCommitRequest(
            "g", consumer.epoch, consumer.member_id, consumer.instance_id, offsets, understands_member_epochs=True
        )
        refused = self.test.group.check_offset_commit(commit, self.now_ms) if offsets else ErrorCode.NONE
        assert refused is ErrorCode.NONE, f"seed {self.seed}: {consumer.member_id} may not commit what it owns"

    def settle(self) -> None:
        """Ends all faults: in the end all partitions are assigned, and every member owns its assignment."""
        self.faults = False
        for _ in range(400):
            self.now_ms += 500
            self.commit()
            self.tick()
            for consumer in tuple(self.consumers):
                consumer.work()
                self.beat(consumer)
            self.check()


def play(seed: int) -> None:
    """Runs a group under random faults, and checks that each partition ends up with one owner."""
    group = ConsumerGroupWorld(seed)
    for _ in range(4):
        group.start_consumer()
    for _ in range(STEPS):
        group.step()
    group.settle()
    wanted = group.test.group._state.topics.values()
    everything = {(topic.topic_id, number) for topic in wanted for number in range(topic.partition_count)}
    owned = [one for consumer in group.consumers for one in consumer.owned]
    assert len(owned) == len(set(owned))
    if group.consumers:
        assert group.test.group.state is GroupState.STABLE
        assert set(owned) == everything
        assert {consumer.assigned == consumer.owned for consumer in group.consumers} == {True}
    else:
        assert group.test.group.state is GroupState.EMPTY
