"""A small world for transactions: two or three brokers, copying clients, and a network that loses, repeats and delays.

The brokers run the real coordinators, logs, replicas and senders of markers (`transaction_broker.py`). Requests between
them are calls, which the seed may lose, leave unanswered, or hold back until long after their sender has given up.
Faults strike between any two writes: each waits for a number of appended batches, and not for a time.

A history takes some tens of milliseconds. Run one with `play(seed)`; it raises the first broken rule.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from random import Random
from typing import Any, Final
from unittest.mock import patch

from harness.threads_in_line import threads_in_line
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.coordination.client_connection import ClientConnection
from klamm.broker.coordination.keys import partition_of
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.transactions.config import TransactionConfig
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.identifiers import BrokerId
from simulator.ledger import Ledger, Place
from simulator.oracles.breach import Findings, Rule
from simulator.oracles.hooks import Hooks
from simulator.oracles.transactions.decision_oracle import DecisionOracle, is_marked
from simulator.oracles.transactions.listening import STATE_TOPIC, TransactionEars
from simulator.oracles.transactions.log_oracle import TransactionLogOracle
from simulator.oracles.transactions.state_record import State, StateRecord
from simulator.worlds.replicas import ReplicaWorld
from simulator.worlds.transaction_broker import TransactionBroker
from simulator.worlds.transaction_clients import SOURCE, Copier
from simulator.worlds.transaction_end import check_end
from simulator.worlds.transaction_faults import STRIKES, clean

FAULTS: Final = (
    *("move", "move", "usurp", "usurp", "depose", "depose", "kill", "kill", "kill_all"),
    *("cut", "cut_controller", "lag"),
    *("rival", "rival", "kill_client", "sleep", "new_topic", "recreate_topic", "clock", "clean", "calm"),
)
AT_REST: Final = ("Empty", "CompleteCommit", "CompleteAbort")
_FIRST_CONNECTION: Final = 100
_HELD_S: Final = (0.3, 0.7, 2.0)
_PLAYED_S_MAX: Final = 10.0
_SETTLED_WITHIN_S: Final = 10.0


class TransactionWorld(ReplicaWorld):
    """Brokers and clients that copy records in transactions, under faults that a seed decides."""

    brokers: dict[BrokerId, TransactionBroker]  # type: ignore[assignment]
    moved_topics: tuple[str, ...] = (STATE_TOPIC, STATE_TOPIC, OFFSETS_TOPIC, "out")  # whose leaders faults replace
    strikes: Mapping[str, Callable[[Any], Awaitable[None]]] = STRIKES

    def __init__(
        self,
        loop: VirtualLoop,
        random: Random,
        *,
        version: int | None = None,
        epoch_max: int = 32_767,
    ) -> None:
        """`version` is the protocol of all clients; None: both are used."""
        self.transaction_config = TransactionConfig()
        self.epoch_max = epoch_max
        super().__init__(loop, random, brokers=random.choice((2, 2, 3)))
        self.version = version
        self.trouble = random.choice((0.0, 0.02, 0.1))  # how many requests something happens to
        self.late_markers = random.choice((0.0, 0.0, 0.3))  # how many requests with markers come late for certain
        self.patience_s = 0.3
        self.ledger = Ledger(loop)  # type: ignore[arg-type]  # only its time is used
        self.findings = Findings()
        self.report: Callable[[Rule, str], None] = self.findings.report
        self.story: list[str] = []  # what clients were told, and the faults
        self.stopping = False
        self.clocks_jumped = False
        self.outputs: list[Place] = []
        self.clients: dict[asyncio.Task[None], Copier] = {}
        self.append_count = 0
        self._faults: list[tuple[int, str]] = []
        self._opened_ms: list[int] = []  # when each connection of a client was opened
        self.drops_calls = True
        self.unaware: BrokerId | None = None  # a leader that was replaced; it still sends clients to itself
        self._holders: dict[str, int] = {}  # how many processes have begun with a transactional id
        self._beginning: dict[str, set[int]] = {}  # those that have no answer yet, by transactional id
        self._epoch_holders: dict[tuple[str, int, int], int] = {}
        self._newest: dict[str, tuple[int, int]] = {}  # producer id and epoch of the last process that began
        self.hooks = Hooks()
        self.logs = TransactionLogOracle(self.report)
        self.decisions = DecisionOracle(self.report, self._is_marked, epoch_max)
        TransactionEars(self.hooks, self.logs, self.decisions, self._name_of, self._written, self._decided)

    def new_broker(self, broker_id: BrokerId) -> TransactionBroker:
        return TransactionBroker(self, broker_id)

    # --- the network -----------------------------------------------------------------------------------------

    async def call[A](
        self,
        source: int,
        target: BrokerId,
        work: Callable[[Any], Awaitable[A]],
        timeout_s: float,
        late: float = 0.0,
    ) -> A | None:
        """Asks a broker. None: there was no answer in time. The broker may have done what it was asked, or may do so
        much later. `source` is a broker's id, or the connection of a client. `late`: how often the connection breaks at
        once, and the request arrives all the same."""
        random = self.random
        if late and random.random() < late:
            self._tasks.append(asyncio.create_task(self._deliver_late(source, target, work)))
            return None
        fate = random.choice(("lost", "held", "unanswered")) if random.random() < self.trouble else ""
        if fate == "lost" or not self._may_call(source, target):
            await asyncio.sleep(timeout_s)
            return None
        if fate == "held":
            self._tasks.append(asyncio.create_task(self._deliver_late(source, target, work)))
            await asyncio.sleep(timeout_s)
            return None
        await asyncio.sleep(random.choice(self.delays_ms) / 1000)
        serving = asyncio.create_task(self._carry_out(source, target, work))
        await asyncio.wait({serving}, timeout=timeout_s)
        if not serving.done():
            self._tasks.append(serving)  # type: ignore[arg-type]  # it goes on
            return None
        if fate or not self._may_call(source, target):
            return None
        await asyncio.sleep(random.choice(self.delays_ms) / 1000)
        return serving.result()

    def _may_call(self, source: int, target: int) -> bool:
        """A link that was broken may carry requests still, and hold up the copies of records alone."""
        return self.linked(source, target) or not self.drops_calls

    async def _deliver_late(self, source: int, target: BrokerId, work: Callable[[Any], Awaitable[Any]]) -> None:
        await asyncio.sleep(self.random.choice(_HELD_S))
        await self._carry_out(source, target, work)

    async def _carry_out[A](self, source: int, target: BrokerId, work: Callable[[Any], Awaitable[A]]) -> A | None:
        broker = self.brokers[target]
        process = broker.process
        if not broker.serves:
            return None
        broker.asked_over = self._connection(source)
        try:
            response = await work(broker)
        except Exception:
            if broker.process != process:
                return None  # nobody hears what a dead process did
            raise
        return response if broker.process == process else None

    def new_connection(self) -> int:
        """The number of a new connection of a client. Brokers' ids are lower."""
        self._opened_ms.append(VirtualClock(self.loop).monotonic_ms())
        return _FIRST_CONNECTION + len(self._opened_ms) - 1

    def _connection(self, source: int) -> ClientConnection | None:
        """None for a broker."""
        number = source - _FIRST_CONNECTION
        return None if number < 0 else ClientConnection(source, self._opened_ms[number])

    def leader_of(self, place: Place) -> BrokerId | None:
        """The leader, as a client knows it that has just asked some broker."""
        images = [self.image, *(broker.image for broker in self.brokers.values() if broker.serves)]
        if self.unaware is not None and self.brokers[self.unaware].serves and self.random.random() < 0.4:
            image = self.brokers[self.unaware].image
        else:
            image = images[0] if self.random.random() < 0.7 else self.random.choice(images)
        topic = image.topics.get(place.topic)
        return None if topic is None or place.partition >= len(topic.partitions) else topic.partitions[place[1]].leader

    def state_of(self, transactional_id: str) -> Place:
        """The partition that has the state of a transactional id."""
        return Place(STATE_TOPIC, partition_of(transactional_id, len(self.image.topics[STATE_TOPIC].partitions)))

    # --- what clients are told -------------------------------------------------------------------------------

    def takes_over(self, transactional_id: str) -> tuple[int, bool]:
        """A process begins with this id. Returns its number: it is the holder while no other begins. False, if another
        may be about to begin, too: then nobody knows which of them will come last."""
        number = self._holders[transactional_id] = self._holders.get(transactional_id, 0) + 1
        is_alone = transactional_id not in self._beginning
        self._beginning.setdefault(transactional_id, set()).add(number)
        return number, is_alone

    @property
    def wall_ms(self) -> int:
        """What the clocks of clients say."""
        return VirtualClock(self.loop).wall_ms()

    @property
    def ids(self) -> frozenset[str]:
        """All transactional ids."""
        return frozenset(self._holders)

    def has_begun(self, transactional_id: str) -> bool:
        """True if some process was given a producer id."""
        return transactional_id in self._newest

    def holder(self, transactional_id: str) -> int:
        return self._holders[transactional_id]

    def gave_producer_id(
        self, transactional_id: str, producer_id: int, epoch: int, holder: int, *, begins: bool
    ) -> None:
        """A client was given this producer id and epoch; `begins`: by InitProducerId."""
        who = f"{transactional_id} ({producer_id}, {epoch})"
        if not 0 <= epoch < self.epoch_max:
            self.report("T22", f"{who} was given to a client")
        if self._epoch_holders.setdefault((transactional_id, producer_id, epoch), holder) != holder:
            self.report("T21", f"{who} was given to two processes")
        if begins:
            self._newest[transactional_id] = producer_id, epoch
            beginning = self._beginning.get(transactional_id, set())
            beginning.discard(holder)
            if not beginning:
                self._beginning.pop(transactional_id, None)

    def _decided(self, transactional_id: str, before: StateRecord | None, record: StateRecord) -> None:
        """T23: once a process has begun, nothing of an earlier one is committed any more."""
        newest = self._newest.get(transactional_id)
        if newest is None or before is None or record.state is not State.PREPARE_COMMIT:
            return
        if before.producer_id == newest[0] and before.producer_epoch < newest[1]:
            self.report(
                "T23", f"{transactional_id} in epoch {before.producer_epoch} was committed, after {newest} had begun"
            )

    # --- what the oracles need -------------------------------------------------------------------------------

    def _name_of(self, log: PartitionLog) -> str:
        return f"{log.directory.split('/')[1]} {log.topic_partition}"

    def _written(self, log: PartitionLog) -> None:
        self.append_count += 1
        while self._faults and self._faults[0][0] <= self.append_count:
            _, kind = self._faults.pop(0)
            self._tasks.append(asyncio.create_task(self.strike(kind), name=kind))

    def _is_marked(self, topic: str, partition: int, prepared: StateRecord) -> bool:
        """See `IsMarked`: every member of the ISR has the marker."""
        known = self.image.topics.get(topic)
        if known is None or topic in self.ledger.incarnations:
            return True
        for member in known.partitions[partition].isr:
            manager = self.brokers[member].manager
            replica = None if manager is None else manager.partitions.get(topic, partition)
            if replica is None:
                continue
            if not is_marked(replica.log, prepared, None):
                return False
        return True

    def watch(self) -> None:
        """Looks at the last stable offsets of all leaders."""
        for broker in self.brokers.values():
            for replica in () if broker.manager is None else broker.manager.partitions.by_key.values():
                if replica.leader is not None:
                    log, high_watermark = replica.log, replica.high_watermark
                    stable = log.last_stable_offset(high_watermark)
                    self.logs.stable(self._name_of(log), log, replica.leader.leader_epoch, high_watermark, stable)

    # --- faults ---------------------------------------------------------------------------------------------

    async def strike(self, kind: str) -> None:
        """One fault, now."""
        if not self.stopping:
            self.note(f"fault {kind}")
            await self.strikes[kind](self)

    def elect(self, topic: str, number: int) -> None:
        partition = self.partition(topic, number)
        others = [member for member in partition.isr if member != partition.leader]
        if others:
            leader = self.random.choice(others)
            rest = [member for member in partition.replicas if member != leader]
            self.reassign(topic, number, [leader, *rest])
            self.controller.elect(topic, number)

    # --- a history -------------------------------------------------------------------------------------------

    def create(self, topic: str, partitions: int, **configs: str) -> None:
        """Creates a topic; clients write to it, unless it has another purpose. Some of those have a single replica:
        one crash leaves its partition without a leader, while the coordinators go on."""
        is_output = not topic.startswith("__") and topic != SOURCE
        factor = self.random.choice((1, 2)) if is_output else 2
        alive = [broker for broker in sorted(self.brokers) if self.image.is_active(broker)]
        if not alive:
            return  # a fault has stopped all brokers
        factor = min(factor, len(alive))
        assignments = [self.random.sample(alive, factor) for _ in range(partitions)]
        self.create_topic(topic, assignments, **configs)
        if is_output:
            self.outputs += [Place(topic, number) for number in range(partitions)]

    def begin(self, transactional_id: str) -> None:
        """Starts a process of a copier."""
        random = Random(self.random.getrandbits(32))
        copier = Copier(self, transactional_id, self.version or random.choice((1, 2, 2)), random)
        self.clients[asyncio.create_task(copier.run(), name=str(copier))] = copier

    async def play(self, faults: int, appends: int) -> None:
        """Runs one history, up to a number of appends. :raises Breach: a rule was broken."""
        random = self.random
        await self.start()
        internal = {"cleanup_policy": "compact", "segment_bytes": random.choice(("2000", "1000000"))}
        self.create(STATE_TOPIC, 1, **internal)
        self.create(OFFSETS_TOPIC, 1, **internal)
        self.create(SOURCE, 1)
        compacted = {"cleanup_policy": "compact", "segment_bytes": "700", "min_cleanable_dirty_ratio": "0.01"}
        retention = {"delete_retention_ms": random.choice(("0", "100", "100000"))}
        self.create("out", random.choice((1, 2)), **random.choice(({}, {}, compacted | retention)))
        self._faults = sorted((random.randrange(appends), random.choice(FAULTS)) for _ in range(faults))
        for transactional_id in "ab"[: random.choice((1, 2))]:
            self.begin(transactional_id)
        ends_s = self.loop.time() + _PLAYED_S_MAX
        while self.append_count < appends and self.loop.time() < ends_s:
            await asyncio.sleep(0.02)
            self.check()
        await self.settle()
        await check_end(self)
        self.findings.raise_first()

    def check(self) -> None:
        """:raises Breach: a rule was broken."""
        self.watch()
        self.findings.raise_first()
        for task in [*self.clients, *self._tasks]:
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error
        if self.errors:
            raise self.errors[0]

    async def settle(self) -> None:
        """Ends all faults, then the clients, and waits until everything is at rest."""
        self.stopping = True
        self.trouble = self.late_markers = self.loss = 0.0
        self.metadata_delays_ms = (0.5,)
        self.reconnect_all()
        for broker in self.brokers.values():
            if not broker.running:
                await broker.start()
        await self._until(lambda: all(task.done() for task in self.clients), "the clients end")
        await self._until(self._is_at_rest, "everything comes to rest")
        await clean(self)
        await self._until(self._is_at_rest, "everything is at rest again")

    async def _until(self, condition: Callable[[], bool], what: str) -> None:
        deadline = self.loop.time() + _SETTLED_WITHIN_S
        while not condition():
            self.check()
            if self.loop.time() > deadline:
                self.note(self.describe())
                raise AssertionError(f"liveness: {_SETTLED_WITHIN_S:g} s later, not yet: {what}")
            await asyncio.sleep(0.1)

    def note(self, text: str) -> None:
        """Adds a line to the story."""
        self.story.append(f"{self.loop.time():.3f} {text}")

    async def pause(self) -> None:
        await asyncio.sleep(0.02)

    def _is_at_rest(self) -> bool:
        """T9: every partition is in sync, and everything in it is decided."""
        for _, image in self.image.partitions():
            leader = None if image.leader is None else self.brokers[image.leader]
            if leader is None or leader.manager is None or len(image.isr) < len(image.replicas):
                return False
            replica = leader.manager.partitions.by_key.get((image.topic_id.bytes, image.partition))
            if replica is None or replica.leader is None:
                return False
            end, high_watermark = replica.log.log_end_offset, replica.high_watermark
            if high_watermark != end or replica.log.last_stable_offset(high_watermark) != end:
                return False
            for follower in image.replicas:
                manager = self.brokers[follower].manager
                copy = (
                    None if manager is None else manager.partitions.by_key.get((image.topic_id.bytes, image.partition))
                )
                if copy is None or copy.high_watermark != end:
                    return False
        return all(self._is_over(broker) for broker in self.brokers.values())

    @staticmethod
    def _is_over(broker: TransactionBroker) -> bool:
        """T6 and T28: no transactional id of this coordinator has a transaction, not even one without records."""
        for shard in broker.transactions._active_shards():
            for entry in shard.entries.values():
                description = entry.machine.described()
                if description is not None and description.state not in AT_REST:
                    return False
        return True


def play(seed: int, *, faults: int = 4, appends: int = 60, **world: Any) -> TransactionWorld:
    """Runs the history of a seed. :raises Breach: a rule was broken."""

    def new_world(loop: VirtualLoop, random: Random) -> TransactionWorld:
        return TransactionWorld(loop, random, epoch_max=random.choice((3, 32_767)), **world)

    return play_in(new_world, seed, faults, appends)


def play_in[W: "TransactionWorld"](
    new_world: Callable[[VirtualLoop, Random], W], seed: int, faults: int, appends: int
) -> W:
    """Like `play`, in this or a derived world."""

    async def main(loop: VirtualLoop) -> W:
        random = Random(seed)
        # Long work pauses after some milliseconds, by the real clock: on a busy machine the history would be another.
        # Names of folders end with a UUID, and decide on their order. If UUIDs came from the same seed as `random`, two
        # requests could have the same id.
        urandom = Random(f"{seed} urandom").randbytes
        with patch.object(time, "monotonic", loop.time), patch.object(os, "urandom", urandom):
            played = new_world(loop, random)
            try:
                await played.play(faults, appends)
            except Exception as error:
                error.add_note("\n".join(played.story))
                raise
            finally:
                played.hooks.close()
        return played

    run: Callable[[VirtualLoop], Coroutine[Any, Any, W]] = main
    with threads_in_line():
        return run_virtual(run)
