"""A small world: one streams group (KIP-1071), instances that come and go, and topics that change.

The coordinator moves between any two writes, its log is compacted, and requests and responses are lost or repeated.
When the faults have ended the group must become Stable, and an instance that restarts must get its tasks back.
"""

import random
from collections.abc import Callable
from itertools import count
from typing import Final

from harness.streams_groups import StreamsGroupUnderTest, all_topics, word_count
from klamm.broker.coordination.effects import Append, StateRecord, Token
from klamm.broker.groups.group_request import GroupState
from klamm.broker.groups.streams.request import EndpointPartitions, StatusCode, StreamsHeartbeatResult
from klamm.broker.groups.streams.state import StreamsGroupState
from klamm.broker.groups.streams.topology import NO_TASKS, TaskId
from klamm.proto.errors import ErrorCode
from simulator.oracles import streams_oracle as oracle
from simulator.oracles.streams_oracle import require
from simulator.worlds.streams_client import Instance, Thread

STEPS: Final = 130
SESSION_MS: Final = 45_000
HEARTBEATS_TO_STABLE: Final = 12
"""After the last change, for each member."""


def play(seed: int) -> StreamsWorld:
    """:raises Breach: a rule was broken; its notes are the story."""
    world = StreamsWorld(seed)
    try:
        for _ in range(STEPS):
            world.step()
        world.calm_down()
        world.restart_one()
    except Exception as error:
        error.add_note("\n".join(world.story))
        raise
    return world


class StreamsWorld(StreamsGroupUnderTest):
    """The group and everything around it."""

    def __init__(self, seed: int) -> None:
        super().__init__({"in": 3})
        self.random = random.Random(seed)
        self.story: list[str] = []
        self.has_faults = True
        self.fault_count = 0
        self.instances = [Instance(f"p{n}", self.random.choice((1, 1, 2)), self.chance(0.3)) for n in range(4)]
        self.threads: list[Thread] = []
        self.topology = word_count()
        self.standbys = 0
        self._ids = count(1)
        self._committed = 0, self.state  # the end of what every replica has, and the state there
        self._on_their_way: list[tuple[Token, int, StreamsGroupState]] = []
        self._maps: dict[int, tuple[EndpointPartitions, ...]] = {}  # what the response to a ticket must leave
        self._last_holders: dict[TaskId, tuple[str, int]] = {}  # with the member epoch in which they got it
        self._lost_in: dict[tuple[str, TaskId], int] = {}
        self.change_settings()
        for _ in range(3):
            self.start_instance()

    @property
    def state(self) -> StreamsGroupState:
        return self.group._state

    def chance(self, probability: float) -> bool:
        return self.has_faults and self.random.random() < probability

    def note(self, text: str) -> None:
        self.story.append(f"{self.now_ms:7} {text}")

    # --- the coordinator ---

    def append(self, effect: Append) -> None:
        if self.chance(0.02):
            self.carry_out(self.group.failed(effect.token, ErrorCode.NOT_ENOUGH_REPLICAS, self.now_ms))
            return
        before = self.state
        self.log += effect.records
        self.group.appended(effect.token)
        self._on_their_way.append((effect.token, len(self.log), self.state))
        self.note(f"{len(effect.records)} records: {self.state.state.value} in epoch {self.state.metadata.epoch}")
        oracle.check_change(before, self.state, self.topics.counts, self.standbys)

    def commit(self) -> None:
        if not self._on_their_way:
            return
        token, end, state = self._on_their_way.pop(0)
        self._committed = end, state
        for member_id, held in state.assignments.items():
            for task in held.active:
                last_id, epoch = self._last_holders.get(task, (None, 0))
                if last_id != member_id:
                    self._last_holders[task] = member_id, held.member_epoch
                    self._lost_in |= {} if last_id is None else {(last_id, task): epoch}
        if self.chance(0.02):  # the outcome is unknown
            self.carry_out(self.group.failed(token, ErrorCode.REQUEST_TIMED_OUT, self.now_ms))
        else:
            self.carry_out(self.group.committed(token, self.now_ms))

    def move_coordinator(self) -> None:
        """The next one has all committed records and perhaps later ones, and its log may have been compacted."""
        end, state = self.random.choice([self._committed, *((end, state) for _, end, state in self._on_their_way)])
        self.log[:] = _compacted(self.log[:end], self.random.randint(0, end))
        self._committed, self._on_their_way = (len(self.log), state), []
        self.group = self.loaded(self.log)
        require(self.state == state, "K6", f"the state was {state}, and is {self.state} after loading")
        for thread in self.threads:
            if thread.asked is not None and thread.asked[0] not in self.responses:
                thread.give_up_request()

    def pass_time(self) -> None:
        deadline_ms = self.group.next_deadline_ms()
        if deadline_ms is not None and deadline_ms <= self.now_ms:
            self.tick(self.now_ms)

    # --- the members ---

    def exchange(self, thread: Thread) -> None:
        """Sends a heartbeat, or takes the response to the last one."""
        if self.now_ms < thread.paused_until_ms:
            return
        if thread.asked is None:
            self._send_heartbeat(thread)
        elif self.chance(0.08):
            thread.give_up_request()
        elif thread.asked[0] in self.responses:
            ticket, request = thread.asked
            response = self.responses.pop(ticket)
            thread.take(request, response)
            self._took(thread, ticket, response)

    def _send_heartbeat(self, thread: Thread) -> None:
        request = thread.request()
        if self.chance(0.05):
            thread.give_up_request()
            return
        ticket = self.send(request)
        thread.asked = ticket, request
        is_decided = thread.member_id in self.state.members and request.member_epoch >= 0
        if is_decided and oracle.existing_tasks(self.state, self.topics.counts) >= self._all_held() != set():
            self._maps[ticket] = oracle.endpoints_of(self.state)
        if self.chance(0.1):
            self.send(request)

    def _all_held(self) -> set[TaskId]:
        return {task for held in self.state.assignments.values() for task in (*held.active, *held.standby)}

    def _took(self, thread: Thread, ticket: int, response: StreamsHeartbeatResult) -> None:
        if response.error or response.tasks is not None:
            shown = [sorted(map(str, role)) for role in response.tasks or ()]
            self.note(f"{thread.member_id}: {response.error.name} epoch {response.member_epoch} {shown}")
        if not response.error and ticket in self._maps:
            require(thread.endpoints == self._maps[ticket], "K5", f"{thread.member_id} has the map {thread.endpoints}")
        if response.topics_to_create and not self.chance(0.3):
            self.set_topics({one.name: one.partitions for one in response.topics_to_create} | dict(self.topics.counts))
        if response.member_epoch < 0 or (thread.leaving and response.error):
            self._end([thread])
        elif any(status.code is StatusCode.SHUTDOWN_APPLICATION for status in response.statuses):
            self._close(thread)

    def start(self, instance: Instance) -> None:
        for number in range(instance.thread_count):
            instance_id, unique = f"{instance.process_id[:2]}-{number}" if instance.is_static else None, next(self._ids)
            self.threads.append(Thread(f"{instance.process_id}.{unique}", instance, instance_id, self.topology, unique))

    def _threads_of(self, instance: Instance) -> list[Thread]:
        return [thread for thread in self.threads if thread.instance is instance]

    def _close(self, thread: Thread) -> None:
        thread.leaving = thread.leaving or (-2 if thread.instance.is_static and self.chance(0.7) else -1)
        thread.running = thread.assigned = NO_TASKS
        thread.give_up_request()

    def _end(self, threads: list[Thread]) -> None:
        self.closed_connections |= {thread.connection_id for thread in threads}
        self.threads = [thread for thread in self.threads if thread not in threads]

    # --- faults ---

    def start_instance(self) -> None:
        if stopped := [instance for instance in self.instances if not self._threads_of(instance)]:
            instance = self.random.choice(stopped)
            if self.chance(0.1):  # it has lost its disk
                instance.process_id, instance.on_disk = f"{instance.process_id}'", set()
            self.start(instance)

    def kill_instance(self) -> None:
        self._end(self._threads_of(self.random.choice(self.instances)))

    def close_instance(self) -> None:
        for thread in self._threads_of(self.random.choice(self.instances)):
            self._close(thread)

    def pause_thread(self) -> None:
        if self.threads:
            self.random.choice(self.threads).paused_until_ms = self.now_ms + self.random.choice((5_000, 50_000))

    def upgrade_application(self) -> None:
        """One thread has all shut down. The instances that start from now on have another topology."""
        if self.threads:
            self.random.choice(self.threads).wants_shutdown = True
            self.topology = word_count("store", f"store{next(self._ids)}")

    def change_topics(self) -> None:
        """A topic is deleted or widened, or all are made again with another partition count."""
        counts, name = dict(self.topics.counts), self.random.choice(("in", "shuffle", "store"))
        without = {one: counts[one] for one in counts if one != name}
        again = all_topics(self.random.randint(1, 5))
        self.set_topics(self.random.choice((without, counts | {name: 6}, again, again, {"in": 4})))

    def change_settings(self) -> None:
        self.standbys = self.random.choice((0, 1, 1, 2))
        delay_ms, interval_ms = (self.random.choice((0, 0, 3_000)) * self.has_faults for _ in range(2))
        self.configure(
            num_standby_replicas=self.standbys, initial_rebalance_delay_ms=delay_ms, assignment_interval_ms=interval_ms
        )

    # --- the run ---

    def step(self) -> None:
        self.now_ms += self.random.choice((0, 10, 100, 1_000))
        if self.chance(0.2):
            faults: dict[Callable[[], None], int] = {
                self.start_instance: 12,
                self.move_coordinator: 8,
                self.kill_instance: 2,
                self.close_instance: 4,
                self.pause_thread: 2,
                self.change_topics: 2,
                self.change_settings: 2,
                self.upgrade_application: self.chance(0.3),
            }
            [fault] = self.random.choices(list(faults), list(faults.values()))
            self.note(fault.__name__)
            self.fault_count += 1
            fault()
        self.pass_time()
        for thread in self.random.choices(self.threads, k=3) if self.threads else ():
            if self.chance(0.7):
                self.commit()
            if self.chance(0.6):
                thread.work()
            self.exchange(thread)
        self._check()

    def _check(self) -> None:
        oracle.check_threads(self.state, self.threads)
        if self.threads:
            thread = self.random.choice(self.threads)
            task = TaskId(self.random.choice("01"), self.random.randrange(3))
            oracle.check_commit(self.group, thread, task, self._lost_in)

    def _round(self, elapsed_ms: int) -> None:
        """Every member sends one heartbeat."""
        self.now_ms += elapsed_ms
        self.pass_time()
        for thread in tuple(self.threads):
            thread.work()
            if thread.asked is None:
                self.exchange(thread)
            while self._on_their_way:
                self.commit()
            if thread.asked is not None:
                self.exchange(thread)
        while self._on_their_way:
            self.commit()
        self._check()

    def _become_stable(self) -> None:
        for _ in range(HEARTBEATS_TO_STABLE):
            self._round(250)
            members = {thread.member_id: thread.running for thread in self.threads}
            if self.group.state is GroupState.STABLE and members == self.state.targets:
                oracle.check_stable(self.state, self.topics.counts, self.standbys)
                return
        require(False, "K4", f"the group is {self.group.state.value} after {HEARTBEATS_TO_STABLE} heartbeats")

    def calm_down(self) -> None:
        """Ends all faults, waits for the sessions of the dead, repairs the topics, and changes the settings."""
        self.note("the faults end")
        self.has_faults = False
        self.change_settings()
        self._end([thread for thread in self.threads if thread.topology != self.topology])
        for thread in self.threads:
            thread.paused_until_ms = 0
        for _ in range(2 * SESSION_MS // 9_000):
            self._round(9_000)
        self.set_topics({"in": self.random.randint(2, 6)})
        for instance in self.instances[:3]:
            if not self._threads_of(instance):
                self.start(instance)
        self._become_stable()
        self.change_settings()
        self._become_stable()

    def restart_one(self) -> None:
        """An instance with one thread leaves, the others take over, and it comes back with its state."""
        single = [thread for thread in self.threads if thread.instance.thread_count == 1]
        if not single:
            return
        thread = self.random.choice(single)
        self.note(f"{thread.member_id} restarts")
        had = {task for task in thread.running.active if task.subtopology_id == "1"}
        thread.instance.on_disk = set(had)
        self._close(thread)
        self._become_stable()
        self.start(thread.instance)
        self._become_stable()
        has = {task for task in self.threads[-1].running.active if task.subtopology_id == "1"}
        require(has <= had or had <= has, "K7", f"it had {sorted(had)}, and has {sorted(has)} after its restart")


def _compacted(log: list[StateRecord], end: int) -> list[StateRecord]:
    """Before `end`, only the last record of each key is left, and no tombstone."""
    last = {record.key: offset for offset, record in enumerate(log[:end])}
    return [one for offset, one in enumerate(log[:end]) if last[one.key] == offset and one.value] + log[end:]
