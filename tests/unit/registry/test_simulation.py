"""Three instances write to one topic while responses are lost, instances crash and pause, and the topic is compacted.

Each client owns a subject and keeps a plain model of it. `REGISTRY_SEEDS=1000` runs more seeds.
"""

import asyncio
import logging
import os
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import pytest
from harness.registry_model import Delete, Model, Register, SetLevel, Step, choose
from harness.schemas_topic import SchemasTopic, TopicLog
from harness.virtual_loop import run_virtual
from klamm.registry import configuration, deletion, follower, records, registration, store
from klamm.registry.decision import Answers, Check, Decision
from klamm.registry.errors import Code, RegistryError
from klamm.registry.log import LogError
from klamm.registry.replay import Replay
from klamm.registry.state import State
from klamm.registry.store import Store
from klamm.registry.subjects import split
from klamm.registry.version import Content
from klamm.schemas.schema import Forms

SEEDS = int(os.environ.get("REGISTRY_SEEDS", "3"))
SUBJECTS = ("a", "b", ":.other:c", ":.other:d")
STEPS = 40


def model_of(state: State, subject: str) -> Model:
    versions = {each.version: (each.content.text, each.deleted) for each in state.versions(subject, deleted=True)}
    return Model(versions, state.configs.get(subject, {}).get("compatibilityLevel"))


class AnythingGoes(Answers):
    def to_all(self, questions: Any) -> list[Any]:
        return [Forms(each.schema.text, each.schema.text) if isinstance(each, Check) else [] for each in questions]


def decide(subject: str, step: Step, state: State) -> Decision:
    match step:
        case Register(text):
            submission = registration.Submission(subject, Content("AVRO", text))
            return registration.register(state, AnythingGoes(), submission, 1)
        case Delete(None, permanent):
            return deletion.delete_subject(state, subject, permanent=permanent)
        case Delete(number, permanent):
            return deletion.delete_version(state, subject, number, permanent=permanent)
        case SetLevel(None):
            return configuration.delete_config(state, subject)
    return configuration.set_config(state, subject, {"compatibilityLevel": step.level})


def decide_and_note(subject: str, step: Step, ended: list[tuple[str, int]], state: State) -> Decision:
    """Puts the ids that the step leaves without a version into `ended`."""
    ended.clear()
    if isinstance(step, Delete) and step.permanent:
        leaving = {each.version: each for each in state.versions(subject, deleted=True)}
        assert step.version is None or step.version in leaving, "a version is gone before its delete has counted"
        versions = list(leaving.values()) if step.version is None else [leaving[step.version]]
        places = ((each.context, each.id) for each in versions)
        ended += (place for place in places if all(each in versions for each in state.with_id(*place)))
    return decide(subject, step, state)


def contents(state: State) -> object:
    return {name: dict(each) for name, each in state.subjects.items()}, dict(state.configs)


class World:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.topic = SchemasTopic()
        self.faults = self.random.choice((0.02, 0.1, 0.2))
        self.instances: list[tuple[Store, TopicLog]] = []
        self.requests: dict[asyncio.Task[Any], Store] = {}
        self.texts: dict[tuple[str, int], str] = {}
        self.whole = Replay(State(), self.topic.info.topic_id, Counter())
        self.contents_at = [contents(self.whole.state)]
        self.odd_records = 0

    async def run(self) -> None:
        self.instances = [await self.new_instance() for _ in range(3)]
        try:
            async with asyncio.TaskGroup() as group:
                troubles = [group.create_task(each()) for each in (self.disturb, self.compact)]
                await asyncio.wait([group.create_task(self.client(subject)) for subject in SUBJECTS])
                for task in troubles:
                    task.cancel()
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None
        await self.check_the_end()

    async def new_instance(self) -> tuple[Store, TopicLog]:
        while True:
            log = TopicLog(self.topic, self.random, self.faults)
            instance = Store(log, timeout_s=2, random=self.random)
            if self.random.random() < 0.3:  # a pause while it loads
                asyncio.get_running_loop().call_later(self.random.uniform(0, 0.02), self.pause, log)
            try:
                await instance.start()
            except LogError:
                continue
            self.check_state(instance)
            return instance, log

    def pause(self, log: TopicLog) -> None:
        log.reads_pause_until_s = asyncio.get_running_loop().time() + self.random.choice((0.05, 2, 8))

    async def disturb(self) -> None:
        while True:
            await asyncio.sleep(self.random.expovariate(1))
            index, roll = self.random.randrange(3), self.random.random()
            instance, log = self.instances[index]
            if roll < 0.6:
                self.instances[index] = await self.new_instance()
                for request in [each for each, at in self.requests.items() if at is instance]:
                    request.cancel()
                await instance.close()
            elif roll < 0.85:
                self.pause(log)
            else:
                self.odd_records += 1
                self.topic.append(b"odd %d" % self.odd_records, b"{")

    async def compact(self) -> None:
        while True:
            await asyncio.sleep(self.random.expovariate(4))
            end_offset = len(self.topic.history) - self.random.choice((0, 0, 3, 20))
            self.topic.compact(asyncio.get_running_loop().time(), end_offset)

    async def at_any_instance(self, request: Callable[[Store], Any]) -> tuple[bool, Any]:
        """Returns whether the outcome is known, and the response."""
        instance, _ = self.random.choice(self.instances)
        task = asyncio.create_task(request(instance))
        self.requests[task] = instance
        await asyncio.wait([task])
        del self.requests[task]
        if task.cancelled() or getattr(task.exception(), "code", None) is Code.TIMEOUT:
            return False, None
        assert not isinstance(task.exception(), RegistryError), f"a valid request was refused: {task.exception()}"
        return True, task.result()

    async def client(self, subject: str) -> None:
        model = Model({}, None)
        for _ in range(STEPS):
            step, after = choose(self.random, model)
            ended: list[tuple[str, int]] = []
            is_known, response = await self.at_any_instance(
                lambda at, step=step, ended=ended: at.write(partial(decide_and_note, subject, step, ended))
            )
            if isinstance(response, dict) and "id" in response:
                self.check_id(split(subject)[0], response["id"], response["schema"])
            if is_known:
                self.check_hard_deletes(ended)
            else:
                await asyncio.sleep(0.2)  # what is still under way arrives
            seen = await self.read(subject)
            assert seen == after or (not is_known and seen == model), "a change is lost, or only half made"
            model = seen
            await asyncio.sleep(self.random.choice((0, 0, 0, 1)))

    async def read(self, subject: str) -> Model:
        async def read_at(instance: Store) -> Model:
            model = model_of(await instance.current(), subject)
            self.check_state(instance)
            return model

        while True:
            is_known, model = await self.at_any_instance(read_at)
            if is_known:
                return model

    def check_hard_deletes(self, ended: list[tuple[str, int]]) -> None:
        for instance, _ in self.instances:
            if instance._lease_end > asyncio.get_running_loop().time():
                assert not any(instance.state.with_id(*each) for each in ended), "a deleted id would still be served"

    def check_id(self, context: str, schema_id: int, text: str) -> None:
        assert self.texts.setdefault((context, schema_id), text) == text, "an id names two schemas"

    def check_state(self, instance: Store) -> None:
        for record in self.topic.history[len(self.contents_at) - 1 :]:
            self.whole.apply(record)
            self.contents_at.append(contents(self.whole.state))
        position = instance._following().replay.position
        assert contents(instance.state) == self.contents_at[position], "the state is not that of the whole log"
        for versions in instance.state.subjects.values():
            for each in versions.values():
                self.check_id(each.context, each.id, each.content.text)

    async def check_the_end(self) -> None:
        for _, log in self.instances:
            log.faults = 0
        for _ in range(2):
            await asyncio.sleep(15)
            self.topic.compact(asyncio.get_running_loop().time())
        fresh = Store(TopicLog(self.topic))
        await fresh.start()
        state = fresh.state
        assert state.highest_ids == self.whole.state.highest_ids, "an id could be given again"
        assert fresh.counters["odd_records"] == self.odd_records
        keys = {each.key for each in self.topic.history if each.value}
        assert {each.key for each in self.topic.history if not each.value} <= keys, "a tombstone ends no record"
        held = {(each.context, each.id) for versions in state.subjects.values() for each in versions.values()}
        assert self.texts.keys() <= held | state.deleted_ids.keys(), "an import could take an id for another schema"
        notes = sum(b"DELETED_IDS" in each.key for each in self.topic.records)
        assert notes <= len(state.deleted_ids)
        needed = fresh.counts()["versions"] + len(state.configs) + len(state.subjects) + notes
        assert len(self.topic.records) <= needed + self.odd_records, "obsolete records pile up"


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    logging.disable(logging.WARNING)
    yield
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_instances_agree_and_lose_nothing(seed: int) -> None:
    run_virtual(lambda _: World(seed).run())


def test_steady_look_ups_by_id_do_not_wait_for_the_cluster() -> None:
    async def run() -> list[float]:
        instance, clock = Store(TopicLog(SchemasTopic())), asyncio.get_running_loop().time
        await instance.start()
        await instance.recent()
        waits = []
        for _ in range(400):
            await asyncio.sleep(0.001)
            began = clock()
            await instance.recent()
            waits.append(clock() - began)
        await instance.close()
        return waits

    assert not any(run_virtual(lambda _: run()))


def _no_seq(change: records.Change, seq: int, node: int, topic: str, owner: str) -> tuple[bytes, bytes]:
    return records.encode(change, None, node, topic)  # type: ignore[arg-type]


def _same_node(change: records.Change, seq: int, node: int, topic: str, owner: str) -> tuple[bytes, bytes]:
    return records.encode(change, seq, 1, topic)


async def _no_sync(self: Store) -> State:
    return self.state


BUGS: dict[str, tuple[object, str, object]] = {
    "a loser counts": (store, "encode", _no_seq),
    "attempts share a key": (store, "encode", _same_node),
    "deleted ids are not stored": (deletion, "_ending_ids", lambda *_: []),
    "reads do not catch up": (Store, "current", _no_sync),
    "tombstones in any order": (Replay, "obsolete_keys", lambda self: list(self._obsolete)),
    "no tombstones": (Replay, "obsolete_keys", lambda self: []),
    "gaps go unnoticed": (follower, "_has_gap", lambda *_: False),
    "a hard delete does not wait": (store, "_LEASE_MARGIN_S", -store.LEASE_S),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(AssertionError):
        for seed in range(100):
            run_virtual(lambda _, seed=seed: World(seed).run())
