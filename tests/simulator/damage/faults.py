"""The faults of runs with damage. Files are chosen by listing the folders, so that new kinds of files are hit too."""

import re
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any, Final

from klamm.broker.log.formats.state_file import SLOT_POSITIONS, STATE_FILE
from klamm.broker.log.formats.text_files import LOG_START_CHECKPOINT
from klamm.proto.errors import KafkaError
from klamm.proto.records.batch import RecordBatchHeader, batches
from simulator.damage.blackout import blackout
from simulator.damage.copies import BROKER_FOLDER, is_segment, partition_named_by, segments_of
from simulator.damage.injector import CONTROLLER_FOLDER, SECTOR_BYTES
from simulator.damage.lost_quorum import lose_quorum, recover, start_old_controllers
from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode, Node

_TRIES: Final = 5
"""A fault tries this many places to find one where the premise allows damage."""
_DAY_MS: Final = 86_400_000


# --- stopping and starting -----------------------------------------------------------------------------------


def _halt(nodes: Iterable[Node], random: Random) -> None:
    """All are killed, all are stopped, or some of each."""
    share_killed = random.choice((0.0, 0.5, 1.0))
    for node in nodes:
        if random.random() < share_killed or isinstance(node, ControllerNode):
            node.kill()
        elif node.running:
            node.request_stop()


def halt_broker(world: ClusterWorld, random: Random) -> None:
    _halt([random.choice(list(world.brokers.values()))], random)


def halt_controller(world: ClusterWorld, random: Random) -> None:
    _halt([world.damage.controller or random.choice(list(world.controllers.values()))], random)


def halt_brokers(world: ClusterWorld, random: Random) -> None:
    _halt(world.brokers.values(), random)


def halt_all(world: ClusterWorld, random: Random) -> None:
    """Brokers that stop in good order need the controllers for a moment."""
    halt_brokers(world, random)
    world.loop.call_later(0.1 * any(node.running for node in world.brokers.values()), _kill_controllers, world)


def _kill_controllers(world: ClusterWorld) -> None:
    for node in world.controllers.values():
        node.kill()


def start_one(world: ClusterWorld, random: Random) -> None:
    if down := [node for node in world.nodes if not node.running]:
        random.choice(down).start()


def start_brokers(world: ClusterWorld, _: Random) -> None:
    for node in world.brokers.values():
        if not node.running:
            node.start()


def start_all(world: ClusterWorld, random: Random) -> None:
    for node in random.sample(world.nodes, len(world.nodes)):
        if not node.running:
            node.start()


# --- files ---------------------------------------------------------------------------------------------------


def _victim(nodes: Iterable[Any], random: Random) -> Any:
    """Mostly one that is down, if there is any."""
    found = list(nodes)
    down = [node for node in found if not node.running]
    return random.choice(down if down and random.random() < 0.85 else found)


def _kind_of(path: str) -> str:
    return re.sub(r"\d+", "", path.rpartition("/")[2])


def _any_kind(paths: Sequence[str], random: Random) -> str:
    """Each kind of file has the same chance, however many of it there are."""
    kind = random.choice(sorted({_kind_of(path) for path in paths}))
    return random.choice([path for path in paths if _kind_of(path) == kind])


def _damage(world: ClusterWorld, node: BrokerNode | ControllerNode, path: str, random: Random) -> bool:
    damage, content = world.damage, node.disk.contents()[path]
    way = random.choice(("flip", "flip", "flip", "shorten", "shorten", "sector", "lose")) if content else "lose"
    if way == "lose":
        return damage.lose(node, path)
    position = random.randrange(len(content))
    if path.endswith(STATE_FILE):  # most of it is padding, so aim at a slot
        position = min(random.choice(SLOT_POSITIONS) + position % SECTOR_BYTES, len(content) - 1)
    if is_segment(path) and random.random() < 0.4:
        # No CRC covers the first bytes of a batch, and nothing shows a truncation between two batches.
        position = random.choice(_batch_positions(content)) + (random.randrange(17) if way == "flip" else 0)
    if way == "flip" and (digits := _last_digits(content)) and random.random() < 0.6:
        return damage.flip_bit(node, path, random.choice(digits) * 8 + random.randrange(3))  # it can still be parsed
    if way == "flip":
        return damage.flip_bit(node, path, min(position, len(content) - 1) * 8 + random.randrange(8))
    if way == "shorten":
        return damage.shorten(node, path, position if random.random() < 0.8 else 0)
    return damage.fail_sector(node, path, position - position % SECTOR_BYTES, SECTOR_BYTES * random.choice((1, 1, 2)))


def _last_digits(content: bytes) -> list[int]:
    """For a text file, the positions in the numbers that end its lines, such as the offsets in a checkpoint."""
    numbers = re.finditer(rb"[ =](\d+)\n", content if content.isascii() else b"")
    return [position for number in numbers for position in range(*number.span(1))]


def _batch_positions(content: bytes) -> list[int]:
    return [position for position, _ in _batches_in(content)] or [0]


def _batches_in(content: bytes) -> list[tuple[int, RecordBatchHeader]]:
    try:
        return list(batches(content))
    except KafkaError:
        return []


def _on_a_broker(
    world: ClusterWorld, random: Random, wanted: Callable[[BrokerNode, str], bool], strike: Callable[..., bool]
) -> None:
    for _ in range(_TRIES):
        node = _victim(world.brokers.values(), random)
        paths = [path for path in world.damage.files(node) if wanted(node, path)]
        if paths and strike(node, _any_kind(paths, random)):
            return


def damage_segment(world: ClusterWorld, random: Random) -> None:
    """Several of these often hit the replicas of one partition."""
    favorite = Random(world.seed).choice(("t-0", "t-0", "compacted-0")) if random.random() < 0.6 else None

    def is_wanted(node: BrokerNode, path: str) -> bool:
        return is_segment(path) and bool(node.disk.files[path].data) and favorite in (None, partition_named_by(path))

    _on_a_broker(world, random, is_wanted, lambda node, path: _damage(world, node, path, random))


def _stored_log_start(node: BrokerNode) -> int:
    """Returns the log start of t-0 in a broker's checkpoint; 0 if it has none."""
    file = node.disk.files.get(f"{BROKER_FOLDER}/{LOG_START_CHECKPOINT}")
    found = None if file is None else re.search(rb"^t 0 (\d+)$", bytes(file.data), re.MULTILINE)
    return 0 if found is None else int(found[1])


def damage_deleted_records(world: ClusterWorld, random: Random) -> None:
    """Zeroes a producer's deleted batch, most often a marker, and now and then the deleted ones after it.

    A replay may have to begin before it, because the snapshots can be lost too.

    A batch counts as deleted only below the log start that its broker has stored. Otherwise it is readable again after
    a kill, and the injector, which spares no deleted record, could destroy its last copy.
    """
    topic = world.damage.image.topics.get("t")
    if topic is None:
        return
    deleted_below = world.damage.copies.of(topic.partitions[0].topic_id_partition).deleted_below

    aims_at_marker = random.random() < 0.7

    def hidden_below(node: BrokerNode) -> int:
        return min(deleted_below, _stored_log_start(node))

    def is_target(header: RecordBatchHeader, start: int) -> bool:
        is_of_kind = header.is_control if aims_at_marker else header.producer_id >= 0
        return is_of_kind and header.next_offset <= start

    def is_wanted(node: BrokerNode, path: str) -> bool:
        if not is_segment(path) or partition_named_by(path) != "t-0":
            return False
        start = hidden_below(node)
        return any(is_target(header, start) for _, header in _batches_in(bytes(node.disk.files[path].data)))

    def strike(node: BrokerNode, path: str) -> bool:
        found = _batches_in(bytes(node.disk.files[path].data))
        start = hidden_below(node)
        first = random.choice([index for index, (_, header) in enumerate(found) if is_target(header, start)][-2:])
        following = found[first : first + random.choice((1, 1, 3, 10))]
        position, header = [each for each in following if each[1].next_offset <= start][-1]
        if not world.damage.zero(node, path, found[first][0], position + header.size_bytes):
            return False
        if random.random() < 0.9:
            for snapshot in world.damage.files(node, "t-0/*.snapshot"):
                world.damage.lose(node, snapshot)
        return True

    _on_a_broker(world, random, is_wanted, strike)


def damage_file(world: ClusterWorld, random: Random) -> None:
    """Damages a file of a broker other than a segment."""
    _on_a_broker(
        world, random, lambda _, path: not is_segment(path), lambda node, path: _damage(world, node, path, random)
    )


def lose_files(world: ClusterWorld, random: Random) -> None:
    """Removes all files of some kind, as `rm */*index` does."""
    node = _victim(world.brokers.values(), random)
    for path in world.damage.files(node, random.choice(("*index", "*index", "*.snapshot", "*checkpoint", "*-state"))):
        world.damage.lose(node, path)


def take_copies(world: ClusterWorld, _: Random) -> None:
    world.damage.copied_at_offset = world.damage.image.end_offset
    world.damage.controller_when_copied = world.damage.controller
    for node in (*world.controllers.values(), *world.brokers.values()):
        world.damage.take_copy(node)


def restore_file(world: ClusterWorld, random: Random) -> None:
    def has_changed(node: BrokerNode, path: str) -> bool:
        return world.damage.old_copies.get(node.name, {}).get(path) not in (None, node.disk.files[path].data)

    _on_a_broker(world, random, has_changed, world.damage.restore)


def spoil_last_summary(world: ClusterWorld, random: Random) -> None:
    """Tears the summary of an active segment, or puts back an old one, which may be from before a truncation.

    The old indexes may come back with it, so that their checksums fit.
    """

    def is_wanted(node: BrokerNode, path: str) -> bool:
        return is_segment(path) and path == segments_of(node.disk.files, str(partition_named_by(path)))[-1]

    def strike(node: BrokerNode, segment: str) -> bool:
        stem = segment.removesuffix(".log")
        summary = f"{stem}.summary"
        old = world.damage.old_copies.get(node.name, {})
        if summary not in old or random.random() < 0.2:
            return summary in node.disk.files and _damage(world, node, summary, random)
        if random.random() < 0.5:
            for suffix in (".index", ".timeindex", ".txnindex"):
                if stem + suffix in old:
                    world.damage.restore(node, stem + suffix)
        return world.damage.restore(node, summary)

    _on_a_broker(world, random, is_wanted, strike)


def _on_a_folder(world: ClusterWorld, random: Random, strike: Callable[[BrokerNode, str], bool]) -> None:
    """Folders are only exchanged while their broker is down."""

    def is_wanted(node: BrokerNode, path: str) -> bool:
        return is_segment(path) and not node.running and node.name in world.damage.old_copies

    _on_a_broker(world, random, is_wanted, lambda node, path: strike(node, path.rpartition("/")[0]))


def restore_partition(world: ClusterWorld, random: Random) -> None:
    _on_a_folder(world, random, world.damage.restore)


def lose_partition(world: ClusterWorld, random: Random) -> None:
    _on_a_folder(world, random, world.damage.lose)


def restore_broker(world: ClusterWorld, random: Random) -> None:
    _on_a_folder(world, random, lambda node, _: world.damage.restore(node, BROKER_FOLDER))


def damage_controller(world: ClusterWorld, random: Random) -> None:
    node = world.damage.controller or _victim(world.controllers.values(), random)
    paths = world.damage.files(node)
    if not node.running and random.random() < 0.1:
        world.damage.lose(node, CONTROLLER_FOLDER)
    elif paths:
        _damage(world, node, _any_kind(paths, random), random)


def restore_controller(world: ClusterWorld, random: Random) -> None:
    node = world.damage.controller or _victim(world.controllers.values(), random)
    old = world.damage.old_copies.get(node.name)
    if old:
        is_entire_folder = not node.running and random.random() < 0.5
        world.damage.restore(node, CONTROLLER_FOLDER if is_entire_folder else _any_kind(sorted(old), random))


# --- clocks, absences and the network ------------------------------------------------------------------------


def _set_clock(world: ClusterWorld, node: Node, offset_ms: int) -> None:
    world.transcript.note(f"set_clock {node.name} days={offset_ms / _DAY_MS:g}")
    world.damage.has_moved_clocks = True
    node.wall_offset_ms = offset_ms
    if node.process is not None:
        node.process.wall_offset_ms = offset_ms


def shift_clock(world: ClusterWorld, random: Random) -> None:
    """Moves the clock of one machine by days. It stays wrong when the node restarts."""
    node = random.choice([*world.nodes, *world.brokers.values()])
    _set_clock(world, node, random.choice((-30, -2, 2, 8, 8, 400)) * _DAY_MS)


def reset_clocks(world: ClusterWorld, _: Random) -> None:
    for node in world.nodes:
        if node.wall_offset_ms or (node.process is not None and node.process.wall_offset_ms):
            _set_clock(world, node, 0)


def churn(world: ClusterWorld, _: Random) -> None:
    world.churn()


def _isolate(world: ClusterWorld, victim: Node, others: Iterable[Node]) -> None:
    for other in others:
        if other is not victim:
            world.transcript.note(f"cut {victim.name} {other.name}")
            world.network.break_link(victim.host, other.host)
            world.network.break_link(other.host, victim.host)


def isolate_broker(world: ClusterWorld, random: Random) -> None:
    _isolate(world, random.choice(list(world.brokers.values())), world.nodes)


def cut_followers_off(world: ClusterWorld, random: Random) -> None:
    """A leader reaches the controllers and the clients, and no other broker."""
    if leaders := [state.leader for _, state in world.damage.image.partitions() if state.leader is not None]:
        _isolate(world, world.brokers[random.choice(leaders)], world.brokers.values())


DAMAGE_FAULTS: Final = (
    *(halt_broker, halt_controller, halt_brokers, halt_all, start_one, start_all),
    *(damage_segment, damage_deleted_records, damage_file, lose_files, take_copies, restore_file, spoil_last_summary),
    *(restore_partition, lose_partition, restore_broker, damage_controller, restore_controller),
    *(shift_clock, reset_clocks, churn, isolate_broker, cut_followers_off),
    *(lose_quorum, start_brokers, start_old_controllers, recover, blackout),
)
