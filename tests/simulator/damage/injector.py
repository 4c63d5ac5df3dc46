"""Damages the files of brokers and controllers, and keeps the premise of the promise (rule 45) while it does.

The premise: another replica has an intact copy of each record that is destroyed, and only one controller has a damaged
folder at a time. Each method returns False, and does nothing, if the premise would no longer hold.
"""

from collections.abc import Callable, Mapping
from fnmatch import fnmatch
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.log.storage.run_marker import RUN_MARKER
from klamm.cluster.image import MetadataImage, PartitionImage
from klamm.controller.raft.journal import Journal
from klamm.node.process.folder_owner import LOCK
from klamm.proto.errors import InvalidRequestError
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from simulator.damage.copies import BROKER_FOLDER, Copies, Record, is_segment, partition_named_by, segments_of
from simulator.machine.process import Process

if TYPE_CHECKING:
    from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode

    DiskNode = BrokerNode | ControllerNode

CONTROLLER_FOLDER: Final = "/simulated/controller"
NAME_FILE: Final = f"{BROKER_FOLDER}/meta.properties"
SECTOR_BYTES: Final = 512
"""No disk loses less at a time, so a broker does not try to read a part of a sector that has failed."""
_UNREADABLE: Final = b"\xee"

type Files = Mapping[str, bytes]
type Changes = Mapping[str, bytes | None]
"""New contents by path; None: the file is lost."""


class Injector:
    """One per world: `world.damage`."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        self.copies: Final = Copies()
        self.image = MetadataImage.empty()  # the oracles keep it current
        self.controller: ControllerNode | None = None
        """The controller with a damaged folder, until the operator has seen it intact again."""
        self.controller_process: Process | None = None  # the last one before the damage: it has not read it
        self.old_copies: dict[str, Files] = {}  # by the name of the node
        self.controller_when_copied: ControllerNode | None = None  # its old copy may be damaged too
        self.journals: dict[int, Journal] = {}  # the last one that each controller has opened
        self.copied_at_offset = 0  # of the metadata, when the old copies were taken
        self.is_quorum_lost = False
        """True from the loss of most controllers' folders until `klamm recover`. What they do in between is void."""
        self.is_quorum_behind = False  # then, all brokers know more than the old copies
        self.on_recovered: Callable[[MetadataImage], None] = lambda _: None
        self.has_moved_clocks = False
        self.in_sync_at_blackout: dict[
            TopicIdPartition, tuple[BrokerId, ...]
        ] = {}  # without the broker that stays dead
        self.deleted_names: set[str] = set()  # the brokers whose `meta.properties` the operator has deleted
        # Nodes that have lost a folder since their last start. One missing log makes all others doubtful (rule 19).
        self.with_lost_folder: set[str] = set()
        self.without_run_marker: set[str] = set()  # nodes whose marker, or the lock file that it names, was hit
        self.on_damage: Callable[[BrokerNode, str | None], None] = lambda *_: None
        """Called with the partition whose segments were damaged or exchanged; None stands for all."""
        self.waits_rightly: Callable[[PartitionImage], bool] = lambda _: False
        self._hits: set[tuple[str, str | None]] = set()

    @property
    def is_expected(self) -> bool:
        """True in runs with damage."""
        return self.copies.is_kept

    def has_hit(self, node: Any, partition: str | None = None) -> bool:
        """True if a file was damaged on which this partition depends, or without one, any file of this node."""
        return any(name == node.name and (partition is None or hit in (None, partition)) for name, hit in self._hits)

    def files(self, node: DiskNode, pattern: str = "*") -> list[str]:
        """The paths in a node's folder that match a pattern such as "t-0/*.log", in order."""
        return sorted(path for path in node.disk.contents() if fnmatch(path, f"{folder_of(node)}/{pattern}"))

    # --- kinds of damage -------------------------------------------------------------------------------------

    def flip_bit(self, node: DiskNode, path: str, bit: int) -> bool:
        content = bytearray(node.disk.contents()[path])
        content[bit // 8] ^= 1 << bit % 8
        return self._change(node, path, {path: bytes(content)}, f"flip_bit {bit // 8}.{bit % 8} of {len(content)}")

    def zero(self, node: DiskNode, path: str, begin: int, end: int) -> bool:
        """Fills these bytes with zeros, like pages that never reached the disk."""
        content = node.disk.contents()[path]
        zeroed = content[:begin] + bytes(end - begin) + content[end:]
        return self._change(node, path, {path: zeroed}, f"zero {begin} to {end} of {len(content)}")

    def shorten(self, node: DiskNode, path: str, size: int) -> bool:
        content = node.disk.contents()[path]
        return self._change(node, path, {path: content[:size]}, f"shorten to {size} of {len(content)}")

    def lose(self, node: DiskNode, path: str) -> bool:
        """Removes a file, or a folder with all that is in it."""
        is_folder = path not in node.disk.contents()
        is_lost = self._replace(node, path, {}, "lose")
        if is_lost and is_folder:
            self.with_lost_folder.add(node.name)
        return is_lost

    def fail_sector(self, node: DiskNode, path: str, begin: int, size: int = 512) -> bool:
        """Reading these bytes gives EIO until they are written again.

        The sector into which a log appends only gets wrong bytes: no disk has a sector that can be read in part.
        """
        contents = node.disk.contents()
        content = contents[path]
        end = unreadable_to = min(begin + size, len(content))
        if is_segment(path) and path == segments_of(contents, str(partition_named_by(path)))[-1]:
            unreadable_to -= end % SECTOR_BYTES
        garbled = content[:begin] + _UNREADABLE * (end - begin) + content[end:]
        if not self._change(node, path, {path: garbled}, f"fail_sector {begin} to {end} of {len(content)}"):
            return False
        if begin < unreadable_to:
            node.disk.fail_sector(path, begin, unreadable_to)
        return True

    def take_copy(self, node: DiskNode) -> None:
        """Keeps a copy of the node's folder as it is now, for `restore`."""
        self._world.transcript.note(f"take_copy {node.name}")
        self.old_copies[node.name] = node.disk.contents()

    def restore(self, node: DiskNode, path: str) -> bool:
        """Puts the old copy of a file or a folder in its place."""
        old = {each: content for each, content in self.old_copies[node.name].items() if _is_in(each, path)}
        return self._replace(node, path, old, "old_copy")

    def _replace(self, node: DiskNode, path: str, new: Files, what: str) -> bool:
        present = node.disk.contents()
        changes: dict[str, bytes | None] = {each: None for each in present if _is_in(each, path)}
        if not self._change(node, path, changes | dict(new), what):
            return False
        if path not in present and not new:
            node.disk.lose_folder(path)
        return True

    def _change(self, node: Any, path: str, changes: Changes, what: str) -> bool:
        is_broker = folder_of(node) == BROKER_FOLDER
        if not (self._spares_last_copies(node, changes) if is_broker else self._spares_majority(node)):
            self._world.transcript.note(f"spared {node.name} {path}")
            return False
        self._world.transcript.note(f"damage {node.name} {path} {what}")
        is_file = path in changes
        for each, content in changes.items():
            node.disk.overwrite(each, content)
        partition = partition_named_by(path)
        self._hits.add((node.name, partition))
        if path.endswith((LOCK, RUN_MARKER)):
            self.without_run_marker.add(node.name)
        if is_broker and (not is_file or is_segment(path)):
            self.on_damage(node, partition)
        elif not is_broker and not self.is_quorum_lost:
            self.controller, self.controller_process = node, node.process
        return True

    # --- the premise -----------------------------------------------------------------------------------------

    def has_last_copies(self, node: BrokerNode) -> bool:
        """True if committed records would be lost with this broker's disk, because the others are damaged."""
        if not self._hits:
            return False
        for topic, state in self.image.partitions():
            name, known = f"{topic.name}-{state.partition}", self.copies.of(state.topic_id_partition)
            alone = self.held(node, name, state) - self._elsewhere(node, name, state)
            if any(record in known.committed and known.is_needed(record) for record in alone):
                return True
        return False

    def held(self, node: BrokerNode, name: str, state: PartitionImage) -> set[Record]:
        """The records of which a broker has intact copies in its log."""
        files = node.disk.files
        contents = (bytes(files[path].data) for path in segments_of(files, name))
        return self.copies.in_files(state.topic_id_partition, contents)

    def _elsewhere(self, node: BrokerNode, name: str, state: PartitionImage) -> set[Record]:
        return set().union(*(self.held(each, name, state) for each in self._others(node, state)))

    def _others(self, node: BrokerNode, state: PartitionImage) -> list[BrokerNode]:
        others = (each for each in state.replicas if each != node.broker_id and each not in state.removing_replicas)
        return [self._world.brokers[each] for each in others]

    def _spares_last_copies(self, node: BrokerNode, changes: Changes) -> bool:
        """Records that are not committed count too: a leader may know of this copy, and commit them in a moment.

        In a compacted log, some replica must also account for each offset, by its record or by a gap between intact
        batches: after the damage, no broker could know that it held nothing of value.
        """
        before = node.disk.contents()
        after = {path: content for path, content in (before | dict(changes)).items() if content}
        names = {partition_named_by(path) for path in changes if is_segment(path)}
        for topic, state in self.image.partitions():
            name, key = f"{topic.name}-{state.partition}", state.topic_id_partition
            if name not in names:
                continue
            known, elsewhere = self.copies.of(key), self._elsewhere(node, name, state)
            left = elsewhere | self.copies.in_files(key, (after[path] for path in segments_of(after, name)))
            if any(known.is_needed(record, left) for record in self.held(node, name, state) - left):
                return False
            if known.is_compacted:
                # A segment from before a compaction is of no use among newer ones: it may bring deleted keys back.
                outdated = [
                    path
                    for path, content in changes.items()
                    if len(changes) == 1 and content and not before.get(path, b"").startswith(content)
                    if not known.scan(content).garbage_before
                ]
                usable = {path: content for path, content in after.items() if path not in outdated}
                lost = known.accounted_for(before, name) - known.accounted_for(usable, name)
                for path, following in pairwise(segments_of(before, name)):
                    if path in outdated:  # it may have ended with a gap
                        lost.update(range(int(path[-24:-4]), int(following[-24:-4])))
                for other in self._others(node, state):
                    lost -= known.accounted_for(other.disk.contents(), name)
                if any(offset >= known.deleted_below for offset in lost):
                    return False
        return True

    def _spares_majority(self, node: ControllerNode) -> bool:
        """The others must have all that this one has promised to keep: Raft does not survive more."""
        if self.is_quorum_lost:
            return True
        if self.controller not in (None, node):
            return False
        journals = self.journals
        own = journals.get(node.node_id)
        return own is not None and all(
            other.synced_index >= own.last_index
            and other.getCurrentTerm() >= own.getCurrentTerm()
            and other.term_at(own.last_index) in (None, own.term_at(own.last_index))
            for node_id, other in journals.items()
            if node_id != node.node_id
        )


def folder_of(node: Any) -> str:
    """The data folder of a broker or a controller."""
    return BROKER_FOLDER if node.name.startswith("broker") else CONTROLLER_FOLDER


def is_told_to_delete_name(error: BaseException | None) -> bool:
    """True if a broker has refused its folder, because `meta.properties` and its copy are damaged."""
    return isinstance(error, LogDirectoryError) and f"delete {NAME_FILE}" in str(error)


def is_told_to_pass_log_dir_lost(error: BaseException | None) -> bool:
    """True if the controllers have refused a broker, because its former folder has the last copy of a partition."""
    return isinstance(error, InvalidRequestError) and "--log-dir-lost" in str(error)


def _is_in(path: str, folder: str) -> bool:
    return path == folder or path.startswith(f"{folder}/")
