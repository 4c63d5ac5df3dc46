"""Rule 45: no broker destroys the last intact copy of a committed record. It watches the calls of the file system.

A copy counts wherever it is on a broker's disk, also if it was set aside, unless its name says that it is deleted.
"""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from harness.fake_file_system import FakeFileSystem
from klamm.cluster.image import PartitionImage
from klamm.proto.identifiers import TopicIdPartition
from simulator.damage.copies import Record, partition_named_by
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import current_node_id

if TYPE_CHECKING:
    from simulator.oracles import Oracles

_NO_RECORDS: Final = ("index", ".snapshot", "checkpoint", "checkpoint.tmp", ".metadata", ".deleted")


def _may_hold_records(path: str) -> bool:
    return not path.endswith(_NO_RECORDS) and "-delete/" not in path


class LastCopyOracle:
    """Call `judge` soon after `has_suspects`: retention tells what it has deleted only when it is done."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles, self._copies = oracles, oracles.world.damage.copies
        self._suspects: list[tuple[str, PartitionImage, list[Record]]] = []
        self._excused: set[tuple[TopicIdPartition, int]] = set()
        for name in ("remove", "remove_tree", "replace"):
            hooks.around(FakeFileSystem, name, self._by_path)
        hooks.around(FakeFileSystem, "truncate", self._truncate)
        hooks.around(FakeFileSystem, "pwrite", self._write)

    @property
    def has_suspects(self) -> bool:
        return bool(self._suspects)

    def excuse(self, partition: TopicIdPartition, offsets: range) -> None:
        """Until the next `judge`, changes of these records are the effect of damage."""
        self._excused.update((partition, offset) for offset in offsets)

    def judge(self) -> None:
        """Reports last copies that were destroyed, unless retention or compaction had the right to."""
        suspects, self._suspects = self._suspects, []
        excused, self._excused = self._excused, set()
        for what, state, gone in suspects:
            records = [each for each in gone if (state.topic_id_partition, each.offset) not in excused]
            known = self._copies.of(state.topic_id_partition)
            if needed := [each for each in records if each in known.committed and known.is_needed(each)]:
                self._oracles.findings.report(45, f"{what}, and with it the last intact copy of {min(needed)}")

    def without_copy(self, name: str, state: PartitionImage) -> Record | None:
        """A committed record of which no broker has an intact copy."""
        known, held = self._copies.of(state.topic_id_partition), self._anywhere(name, state)
        return next((each for each in known.committed if each not in held and known.is_needed(each)), None)

    def _anywhere(self, name: str, state: PartitionImage) -> set[Record]:
        contents = (
            bytes(file.data)
            for node in self._oracles.world.brokers.values()
            for path, file in node.disk.files.items()
            if name in path and _may_hold_records(path) and partition_named_by(path) == name
        )
        return self._copies.in_files(state.topic_id_partition, contents)

    def _by_path(self, change: Callable[..., None], disk: FakeFileSystem, *paths: str) -> None:
        below = tuple(f"{path}/" for path in paths if path in disk.folders)
        touched = [*paths, *(path for path in disk.files if path.startswith(below))] if below else paths
        self._watch(change, disk, paths, touched)

    def _truncate(self, truncate: Callable[..., None], disk: FakeFileSystem, descriptor: int, size: int) -> None:
        self._watch(truncate, disk, (descriptor, size), _paths_of(disk, descriptor))

    def _write(self, write: Callable[..., int], disk: FakeFileSystem, descriptor: int, data: Any, position: int) -> Any:
        if position >= len(disk._open[descriptor][0].data):
            return write(disk, descriptor, data, position)
        return self._watch(write, disk, (descriptor, data, position), _paths_of(disk, descriptor))

    def _watch(self, change: Callable[..., Any], disk: FakeFileSystem, arguments: Any, paths: Iterable[str]) -> Any:
        before = {
            path: bytes(disk.files[path].data) for path in paths if path in disk.files and _may_hold_records(path)
        }
        result = change(disk, *arguments)
        for path, content in before.items():
            name = partition_named_by(path)
            topic = None if name is None else self._oracles.metadata.image.topics.get(name.rpartition("-")[0])
            if name is None or topic is None or int(name.rpartition("-")[2]) >= len(topic.partitions):
                continue
            state = topic.partitions[int(name.rpartition("-")[2])]
            if current_node_id() not in state.replicas:
                continue  # the operator has moved the partition, perhaps to replicas whose damage nobody knew of
            known = self._copies.of(state.topic_id_partition)
            had = {each for each in known.scan(content).records if each in known.committed and known.is_needed(each)}
            if had and (gone := had - self._anywhere(name, state)):
                what = f"broker {current_node_id()} has called {change.__name__} for {path}"
                self._suspects.append((what, state, list(gone)))
        return result


def _paths_of(disk: FakeFileSystem, descriptor: int) -> list[str]:
    """The file may have been renamed since it was opened."""
    file, opened_as = disk._open[descriptor]
    if disk.files.get(opened_as) is file:
        return [opened_as]
    return [path for path, each in disk.files.items() if each is file]
