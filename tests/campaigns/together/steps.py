"""What users and operators do. Each step acts on the cluster, and tells the model.

The arguments of a step are drawn before the run, and do not depend on the state, so any step can be left out of a list.
"""

import shutil
import threading
from collections.abc import Callable
from typing import NamedTuple
from unittest.mock import patch

import confluent_kafka
from harness.waiting import WAIT_S
from klamm.client import Consumer

from .model import HOLD_HOURS, DeadLetter, Row, expect
from .site import HOUR_MS, RefusedError, Site, row_of
from .world import GROUP, TINY_SEGMENT_BYTES, OpenTransaction, wait_until
from .writing import WRITERS, begin_with_confluent, encode_with_schema, headers_of, new_records, sdk_producer

STEPS = {}

_HOURS = {"hours": 2, "weeks": HOLD_HOURS // 2 + 24, "month": HOLD_HOURS + 24}
_PAUSE_HOURS = 15 * 24  # weeks end it, and no number of hours that a list has
_STALL_S = 2.5
_TOPICS = ("a", "a", "b")
_QUEUES = (1, 1, 1, 2)
_CLIENTS = ("sdk", "sdk", "confluent")
_OUTCOMES = ("plain", "plain", "plain", "commit", "abort")


class NotApplicableError(Exception):
    """The step makes no sense in this state, and has changed nothing."""


class Step(NamedTuple):
    function: Callable
    weight: int
    choices: dict
    is_slow: bool
    keeps_transaction: bool


def step(weight, *, is_slow=False, keeps_transaction=False, **choices):
    """Registers a step. The runner replaces an argument `topic` by the model's topic of that name.

    :param weight: how often a search draws it
    :param is_slow: whether it starts processes, so that fewer seeds use it
    :param keeps_transaction: whether a transaction may stay open during it
    :param choices: for each argument, the values to draw from, or a function of the random generator
    """

    def register(function):
        STEPS[function.__name__] = Step(function, weight, choices, is_slow, keeps_transaction)
        return function

    return register


def require(condition):
    if not condition:
        raise NotApplicableError


def _letters(chance):
    return "".join(chance.choices("AAABBEabX", k=chance.randint(1, 4)))


def _verdicts(chance):
    return "".join(chance.choices("apfrg", (4, 3, 1, 2, 1), k=chance.randint(1, 6)))


# --- records -----------------------------------------------------------------------------------------------------


@step(30, keeps_transaction=True, topic=_TOPICS, letters=_letters, client=_CLIENTS, outcome=_OUTCOMES)
def write(world, topic, letters, client="sdk", outcome="plain"):
    """Writes a record for each of the letters, which `new_records` explains."""
    records = new_records(world, topic, letters)
    WRITERS[client](world.site, topic, records, outcome)
    if outcome != "abort":
        topic.store(records)


@step(2, is_slow=True, topic=_TOPICS, letters=_letters, version=(1, 2, 3))
def write_with_schema(world, topic, letters, version):
    records = new_records(world, topic, letters)
    encode_with_schema(world.site, topic, records, version)
    WRITERS["sdk"](world.site, topic, records, "plain")
    topic.store(records)


@step(4, topic=_TOPICS, letters=_letters, outcome=("commit", "abort"))
def begin(world, topic, letters, outcome):
    """Opens a transaction, which lasts until a step or a check cannot keep it."""
    records = new_records(world, topic, letters)
    producer = begin_with_confluent(world.site, topic, records, "slow-writer")
    world.transaction = OpenTransaction(topic, producer, records, outcome == "commit")


@step(6, topic=_TOPICS, letters=_letters, outcome=_OUTCOMES)
def delay(world, topic, letters, outcome="plain"):
    """Sends records that are due in weeks. One that arrives after a tombstone is its key's newest value."""
    require(topic.has_delays or not topic.is_compacted)
    world.site.admin.ensure_delays(topic.name)
    topic.has_delays = True
    records = new_records(world, topic, letters)
    with sdk_producer(world.site, outcome) as producer:
        for record in records:
            headers = headers_of(record)
            producer.send(topic.name, record.value, key=record.key, headers=headers, delay=_PAUSE_HOURS * 3600).get()
    if outcome != "abort":
        topic.delayed += records


@step(2, topic=_TOPICS)
def delete_ladder(world, topic):
    require(topic.has_delays)
    world.site.admin.delete_topics([f"{topic.name}.delayed", f"{topic.name}.ladder"])
    topic.lose_ladder()
    world.drop_standby()  # which keeps deleted topics


# --- queues ------------------------------------------------------------------------------------------------------


def _queue_name(topic, number):
    return f"{topic.name}-queue-{number}"


def _existing_queue(topic, number):
    require(_queue_name(topic, number) in topic.queues)
    return topic.queues[_queue_name(topic, number)]


@step(16, topic=_TOPICS, number=_QUEUES, verdicts=_verdicts)
def work(world, topic, number, verdicts):
    """Sets a queue up, and takes all its jobs. A worker accepts (a), puts off (p), fails (f) or rejects (r) the first
    ones, and gives back (g) the others.
    """
    name = _queue_name(topic, number)
    pause_ms = _PAUSE_HOURS * HOUR_MS // 3
    admin = world.site.admin
    admin.ensure_queue(name, topics=[topic.name], backoff_ms=pause_ms, max_backoff_ms=pause_ms, attempts=100)
    topic.has_delays |= not topic.is_compacted
    if name not in topic.queues:
        topic.add_queue(name, world.now)
    queue = topic.queues[name]
    world.site.settle()
    with world.worker(topic, queue) as worker:
        taken = world.take_jobs(topic, queue, worker)
        padded = verdicts.ljust(len(taken), "g")
        receipts = [_judge(world, topic, queue, *pair, verdict) for pair, verdict in zip(taken, padded, strict=False)]
        for receipt in receipts:
            receipt.get()

    def unsettled():
        return [counts for counts in admin.list_share_group_offsets(name).values() if counts.archiving or counts.paused]

    wait_until(lambda: not unsettled(), "unsettled jobs", lambda: f"{name} has {unsettled()}")


def _judge(world, topic, queue, job, owed, verdict):
    if verdict == "a":
        queue.finish(owed)
        return job.accept()
    if verdict == "r":
        queue.finish(owed)
        world.dead_letters[queue.name].append(DeadLetter(owed.record, row_of(job.record)))
        return job.reject("not wanted")
    if verdict == "g" or topic.is_compacted:  # a compacted topic refuses pauses
        return job.give_back()
    queue.pause(owed)
    return job.release(delay=_PAUSE_HOURS * 3600 if verdict == "p" else None)


@step(6, topic=_TOPICS, number=_QUEUES)
def send_back(world, topic, number):
    """Sends the dead letters back. One that arrives after a tombstone is its key's newest value."""
    queue = _existing_queue(topic, number)
    letters = [letter for letter in world.dead_letters[queue.name] if not letter.is_sent_back]
    require(letters and not (topic.is_compacted and any(letter.record.key is None for letter in letters)))
    world.observe(topic)
    world.site.klamm("queues", "send-back", queue.name, "--execute", "--force", "--skip-lost")
    copies = {letter: topic.send_back(letter) for letter in letters if letter.record in topic.records}
    world.observe(topic)
    for letter in letters:
        letter.is_sent_back = copies.get(letter) in topic.records
        letter.was_skipped = not letter.is_sent_back
    topic.arriving = []


@step(5, topic=_TOPICS, number=_QUEUES, to=("earliest", "earliest", "latest"))
def reset_queue(world, topic, number, to):
    queue = _existing_queue(topic, number)
    world.observe(topic)
    world.site.klamm("queues", "reset", queue.name, "--topic", topic.name, f"--to-{to}", "--execute")
    if to == "earliest":
        queue.begin_again(topic.records, world.now)
    else:
        queue.skip_all(world.now)


@step(2, topic=_TOPICS, number=_QUEUES)
def delete_queue(world, topic, number):
    queue = _existing_queue(topic, number)
    world.site.klamm("queues", "delete", queue.name, "--yes")
    topic.deleted_queues[queue.name] = topic.queues.pop(queue.name)
    world.drop_standby()  # which keeps deleted groups


# --- the consumer group ------------------------------------------------------------------------------------------


@step(10, topic=_TOPICS, count=(1, 2, 3, 1000), client=_CLIENTS)
def consume(world, topic, count=1000, client="sdk"):
    """The group reads and commits at most this many records."""
    world.observe(topic)
    group = topic.group
    unread = [row for row in topic.rows() if not group.has_read(row)]
    if client == "sdk":
        rows = _consume_with_sdk(world, topic, count)
    else:
        rows = _consume_with_confluent(world, topic, min(count, len(unread)))
    group.commit({row.partition: row.offset + 1 for row in rows}, world.now)
    world.observe(topic)
    passed = {row for row in unread if row in topic.rows() and (group.has_read(row) or len(rows) < count)}
    is_right = passed <= set(rows) <= set(unread) and len(set(rows)) == len(rows)
    expect(is_right, "group", f"it gets {rows} in place of {unread} from {topic.name}")
    _learn_commits(world, topic)


def _consume_with_sdk(world, topic, count):
    def read():
        with Consumer(topic.name, group_id=GROUP, until_end=True, **world.site.servers) as consumer:
            return [row_of(record) for _, record in zip(range(count), consumer, strict=False)]

    if not any(offset < topic.starts[partition] for partition, offset in topic.group.offsets.items()):
        return read()
    # The SDK stops at deleted records that the group has not read, and names this command.
    world.site.klamm("groups", "reset-offsets", GROUP, "--topic", topic.name, "--to-current", "--execute")
    return read()


def _consume_with_confluent(world, topic, count):
    settings = {"group.id": GROUP, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    rows = []
    with confluent_kafka.Consumer(world.site.librdkafka | settings | {"fetch.wait.max.ms": 10}) as consumer:
        consumer.subscribe([topic.name])
        while len(rows) < count and (message := consumer.poll(WAIT_S)) is not None:
            expect(message.error() is None, "group", f"confluent-kafka gets {message.error()}")
            rows.append(Row(message.partition(), message.offset(), message.key(), message.value()))
            consumer.commit(message, asynchronous=False)
    return rows


def _learn_commits(world, topic):
    """A client may also commit past markers and gaps, and in partitions from which it has got nothing."""
    for name, committed in world.site.admin.list_consumer_group_offsets(GROUP).items():
        if name.topic == topic.name:
            known = topic.group.offsets.get(name.partition, 0)
            skipped = [row for row in topic.rows() if row.partition == name.partition and known <= row.offset]
            is_right = known <= committed.offset and all(committed.offset <= row.offset for row in skipped)
            expect(is_right, "commit", f"{name} is at {committed.offset} in place of {known}")
            topic.group.offsets[name.partition] = committed.offset


@step(4, topic=_TOPICS, to=("earliest", "latest"))
def reset_group(world, topic, to):
    world.site.klamm("groups", "reset-offsets", GROUP, "--topic", topic.name, f"--to-{to}", "--execute")
    topic.group.commit(world.site.starts(topic) if to == "earliest" else world.site.ends(topic), world.now)


# --- topics and time ---------------------------------------------------------------------------------------------


@step(2, name=_TOPICS, partition_count=(1, 2), policy=("delete", "delete", "compact"))
def create(world, name, partition_count, policy, segment_bytes=TINY_SEGMENT_BYTES):
    """Creates a topic, after deleting the one that has its name."""
    if name in world.topics:
        world.site.klamm("topics", "delete", name, "--yes")
        world.drop_standby()  # which keeps deleted topics
    world.create_topic(name, partition_count, policy, segment_bytes)


def _alter(world, topic, settings):
    options = [f"--config={name}={value}" for name, value in settings.items()]
    world.site.klamm("topics", "alter", topic.name, "--yes", *options)


@step(10, keeps_transaction=True, topic=_TOPICS, policy=("compact", "compact", "compact,delete", "delete"))
def set_policy(world, topic, policy):
    """A tiered topic refuses compaction, and a compacted one a delayed record without a key."""
    require(policy == "delete" or not (topic.is_tiered or any(record.key is None for record in topic.delayed)))
    _alter(world, topic, {"cleanup.policy": policy})
    topic.policy = policy


@step(5, keeps_transaction=True, topic=_TOPICS, switch=("on", "off"))
def set_retention(world, topic, switch):
    _alter(world, topic, {"retention.ms": HOUR_MS if switch == "on" else -1})
    topic.has_retention = switch == "on"


@step(6, topic=_TOPICS)
def tier(world, topic):
    """Moves all records to the bucket."""
    require(not topic.is_compacted)
    world.site.kit.topic(topic.name).move_to_bucket(timeout_s=WAIT_S)
    topic.is_tiered = True


@step(2, topic=_TOPICS)
def end_tiering(world, topic):
    """Gives up the records that only the bucket has."""
    require(topic.is_tiered)
    _alter(world, topic, {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    topic.is_tiered = False
    world.site.settle()
    topic.give_up(world.site.starts(topic))


@step(6, keeps_transaction=True, topic=_TOPICS, percent=(30, 60, 100))
def trim(world, topic, percent):
    require("delete" in topic.policy)
    starts = world.site.starts(topic)
    for partition, end in world.site.ends(topic).items():
        offset = starts[partition] + round((end - starts[partition]) * percent / 100)
        world.site.klamm("topics", "trim", topic.name, "--partition", partition, "--offset", offset, "--yes")
        topic.give_up({partition: offset})


@step(2, keeps_transaction=True, topic=_TOPICS)
def add_partition(world, topic):
    require(topic.partition_count < 3 and not topic.is_compacted)
    topic.partition_count += 1
    world.site.admin.create_partitions({topic.name: topic.partition_count})


@step(18, keeps_transaction=True, duration=("hours", "hours", "hours", "weeks", "month"))
def advance(world, duration):
    """Hours let compaction and retention run. Weeks also end delays and pauses, and a month the holds on tombstones."""
    world.end_transaction(is_lost=True)  # it times out
    site = world.site
    ends = {topic: site.ends(topic) for topic in world.topics.values()}
    site.kit.time.advance(hours=_HOURS[duration], timeout_s=WAIT_S)
    world.now += _HOURS[duration]
    for topic in world.topics.values():
        overdue = topic.age(world.now)
        if duration != "hours" and topic.has_delays:
            topic.end_delays(ends[topic])
            _wait_for_empty_ladder(site, topic)
        world.observe(topic)
        for record, reason in overdue.items():
            expect(not record.is_present, "kept record", f"{record.row} of {topic.name} has outlived {reason}")


def _wait_for_empty_ladder(site, topic):
    wait_until(lambda: site.admin.count_scheduled([topic.name]) == 0, "never due", lambda: topic.name)


# --- nodes -------------------------------------------------------------------------------------------------------


@step(0)
def nodes(world, count):
    """Chooses the size of the cluster. It must be the first step."""
    world.node_count = count


def _node(world, number):
    return min(number, world.site.node_count)


@step(3, is_slow=True, keeps_transaction=True, how=("stop", "kill"), number=(1, 2, 3))
def restart(world, how, number=1):
    if how == "kill":
        world.site.cluster.kill(_node(world, number))
    world.site.cluster.restart(_node(world, number), timeout_s=WAIT_S)
    world.site.kit.heal(timeout_s=WAIT_S)


@step(6, keeps_transaction=True, topic=_TOPICS)
def move_leaders(world, topic):
    require(world.site.node_count > 1)
    for partition in range(topic.partition_count):
        world.site.kit.topic(topic.name).move_leader(partition, timeout_s=WAIT_S)


@step(0)
def stall(world, topic):
    """The node stands still for a few seconds, while an admin asks it for offsets."""
    ends = world.site.ends(topic)
    world.site.cluster.pause(1)
    resumption = threading.Timer(_STALL_S, world.site.cluster.resume, [1])
    resumption.start()
    try:
        expect(world.site.ends(topic) == ends, "ends", f"those of {topic.name} have changed")
    finally:
        resumption.join()


@step(2, is_slow=True, topic=_TOPICS)
def fill_disk(world, topic):
    """The node runs with a reserve that is larger than the free space, until it has compacted, and for hours."""
    site = world.site
    require(site.node_count == 1 and topic.is_compacted and topic.segment_bytes == TINY_SEGMENT_BYTES)
    records = new_records(world, topic, "BBBBBB")  # more than a segment, because the active one is not compacted
    for record in records:
        WRITERS["sdk"](site, topic, [record], "plain")
    topic.store(records)
    reserve_bytes = 2 * shutil.disk_usage(site.cluster.data_folder).free  # with far more, compaction would lack room
    settings = {"log.min.free.bytes": str(reserve_bytes), "log.cleaner.backoff.ms": "100"}
    with patch.dict(site.cluster.layout.broker_config, settings):
        site.cluster.restart(1, timeout_s=WAIT_S)

    def is_compacted():
        world.observe(topic)
        return not records[0].is_present

    wait_until(is_compacted, "full disk", lambda: f"{topic.name} keeps {records[0].row}")
    advance(world, "hours")  # the cleaner alone knows only the real age of a tombstone
    restart(world, "stop")


# --- backups and copies ------------------------------------------------------------------------------------------


@step(4, keeps_transaction=True)
def back_up(world):
    """Adds to the backup in a directory. That fails, as it should, if records were deleted before it had them."""
    try:
        world.site.klamm("backup", world.backup_folder)
    except RefusedError as error:
        has_deleted = any(any(world.site.starts(topic).values()) for topic in world.topics.values())
        if not (has_deleted and "deleted before" in str(error)):
            raise


@step(2, is_slow=True, keeps_transaction=True)
def restore(world):
    """Backs up, and restores that into a new cluster."""
    back_up(world)
    world.end_transaction(is_lost=True)
    folder = world.backup_folder
    world.continue_on(Site(world.site.node_count))
    world.site.klamm("restore", folder, "--allow-expiry")


@step(2, is_slow=True, topic=_TOPICS)
def restore_topic(world, topic):
    """Backs up, deletes the topic, and restores it into the same cluster."""
    world.observe(topic)
    back_up(world)
    world.site.klamm("topics", "delete", topic.name, "--yes")
    world.site.klamm("restore", world.backup_folder, "--topic", topic.name, "--allow-expiry")
    if follower := world.running.pop(("running_consumer", topic.name), None):
        follower.close()  # for a consumer it is a new topic, which it would read again
    topic.bring_back_deleted()
    world.note_copy(topic)
    world.drop_standby()


@step(2, is_slow=True, keeps_transaction=True)
def restore_from_bucket(world):
    """The cluster loses all disks. The running readers keep running."""
    world.end_transaction(is_lost=True)
    world.site.restore_from_bucket()
    world.continue_on(world.site)


@step(2, is_slow=True, keeps_transaction=True)
def copy(world):
    """Brings the standby up to date, after starting one if there is none."""
    world.copy_to_standby()


@step(2, is_slow=True, how=("planned", "forced"))
def promote(world, how):
    """Migrates to the standby. Before a forced promotion, the primary is lost."""
    world.copy_to_standby()
    if how == "planned":
        options = ("--from", world.site.kafka_servers, "--quiet-seconds", 0)
    else:
        options = ("--force",)
        world.stop_running_readers()
        world.site.cluster.stop()
    world.standby.klamm("migrate", "promote", "*", "--yes", *options)
    world.continue_on(world.standby)
    for topic in world.topics.values():
        for queue in topic.queues.values():
            queue.keep_only_start_offsets()
