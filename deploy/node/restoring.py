"""Fills the empty folders of the nodes on this machine from a restore point in the bucket (rules B13 and B14).

It can be interrupted at any point, and run again:

    1. each broker's folders get a file that keeps it from starting, and that lets the next restore empty them
    2. the logs are written. If an object is missing or damaged, this begins again with the restore point before
    3. the plan is put into the bucket, below the new cluster's prefix, where other machines find it
    4. the controllers get the metadata, as in `klamm recover`
    5. the files of step 1 are removed

Below the old cluster's prefix, it only adds a pin for the history of tiered topics (`broker/tiering/pins.py`).
A rehearsal cannot do that, so it first copies the few objects that the original may still merge.
"""

import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Final, NamedTuple

from ...broker.bucket.rehearsal_store import RehearsalStore
from ...broker.bucket.round_objects import (
    RESTORE_POINTS,
    RestorePointName,
    decode,
    image_of,
    restore_point_names,
)
from ...broker.bucket.store import Store, UnreadableObjectError
from ...broker.log.disks.claims import FolderClaims
from ...broker.log.disks.log_dirs import LogDirs
from ...broker.log.disks.opening import open_log_dirs
from ...broker.log.folder.claim import RESTORING
from ...broker.log.folder.config import LogManagerConfig
from ...broker.log.folder.meta_properties import MetaProperties, write_meta_properties
from ...broker.log.formats.folder_names import is_partition_folder
from ...broker.log.log_config import LogConfig
from ...broker.settings.config import BrokerConfig
from ...broker.tiering.restored_logs import RestoredPartition, copy_mergeable_objects, write_logs
from ...cluster.deleting_settings import DELETING_TOPIC_DEFAULTS
from ...cluster.image import MetadataImage
from ...cluster.records import CLUSTER_RESOURCE_NAME, CONFIG_RESOURCE_BROKER, config_record
from ...cluster.security.scram_credential import ScramCredential
from ...cluster.topic_config import CLUSTER_CONFIG_KEYS
from ...controller.active_controller import new_cluster_id
from ...controller.config import ControllerConfig
from ...controller.decisions.security import SECRET_BYTES
from ...controller.raft.durable_files import DurableFiles
from ...controller.raft.quorum_folder import RECOVERED
from ...controller.raft.voters import Voter
from ...controller.recovery.folders import survey_controller, write_recovered
from ...controller.recovery.plan import RecoveryError, RecoveryPlan
from ...controller.recovery.restore_plan import log_dir_id, plan_restore
from ...node.process.file_system import FileSystem, write_file_atomically
from ...node.process.folder_owner import LOCK
from ...node.process.system_clock import SystemClock
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import BrokerId, TopicId, worker_ids
from ...proto.restores import keeps_more
from ...proto.rounds_pb2 import RestorePlan, Round
from .lineage import list_keys, list_restore_points, newest_number, only_cluster, put_plan, read_plan, shown_time
from .survey import controller_folder

_NO_RETENTION: Final = {"log.retention.bytes": "-1", "log.retention.ms": "-1"}


class Restored(NamedTuple):
    """What a restore has done on this machine."""

    plan: RestorePlan
    image: MetadataImage  # of the new cluster
    aborted_count: int  # transactions, counted in each of their partitions


@dataclass(frozen=True)
class Machine:
    """The stopped nodes of one machine, with their disks."""

    store: Store
    brokers: Sequence[tuple[BrokerConfig, FileSystem]]
    controllers: Sequence[tuple[ControllerConfig, DurableFiles]]
    is_for_tests: bool = False
    users: Sequence[ScramCredential] = ()  # they get these passwords; only if all controllers are on this machine
    # It raises to refuse a restore point before that is written.
    check_metadata: Callable[[MetadataImage], None] = lambda _: None
    other_worker_count: int | None = None  # num.workers on other machines; None: as on this one
    leaves_out_acls: bool = False  # only the first restore decides this

    async def restore(
        self,
        cluster_id: str | None = None,
        *,
        at_ms: int | None = None,
        racks: Mapping[int, str] | None = None,
        left_out: Collection[str] = (),
        on_skipped: Callable[[RestorePointName, Exception], None] = lambda *_: None,
        on_acls_left_out: Callable[[int], None] = lambda _: None,
    ) -> Restored:
        """Restores the newest complete restore point up to `at_ms`. `racks` has the brokers of other machines, by id.
        The topics `left_out` come back without their records.

        :raises RecoveryError: there is none, or a folder has data.
        :raises KafkaError: the bucket or a disk has failed.
        """
        racks = {**(racks or {}), **{config.node_id: config.rack or "" for config, _ in self.brokers}}
        if not racks:
            raise RecoveryError("name the brokers of the new cluster, with --config or with --broker")
        workers = self._plan_workers(racks)
        self._require_empty(workers)
        cluster_id = cluster_id or await only_cluster(self.store)
        tried = set[RestorePointName]()
        while True:  # a cluster that still runs makes new restore points and deletes old ones
            names = await list_restore_points(self.store, cluster_id)
            usable = [name for name in names if name not in tried and (at_ms is None or name.time_ms <= at_ms)]
            if not usable:
                wanted = "complete restore point" + ("" if at_ms is None else f" from {shown_time(at_ms)} or before")
                way_out = "--leave-out restores all but a damaged topic" if tried else "see --list"
                raise RecoveryError(f"the bucket has no {wanted} of the cluster {cluster_id}; {way_out}")
            tried.add(name := usable[-1])
            try:
                state = decode(Round, name.key, await self.store.get(name.key))
                plan = RestorePlan(round=state, cluster_id=new_cluster_id(), old_cluster_id=cluster_id, racks=racks)
                plan.restored_ms = SystemClock().wall_ms()
                plan.workers.update(workers)
                plan.newest_number = newest_number(names, cluster_id)
                self._adjust(plan.round, left_out)
                acl_count = _remove_acls(plan.round) if self.leaves_out_acls else 0
                restored = await self._carry_out(plan, is_first=True)
                if acl_count:
                    on_acls_left_out(acl_count)
                return restored
            except UnreadableObjectError as error:
                on_skipped(name, error)

    def _plan_workers(self, broker_ids: Collection[int]) -> dict[int, int]:
        """Returns the broker of each further worker in the new cluster."""
        counts: dict[int, int] = {config.node_id: config.num_workers for config, _ in self.brokers}
        other_count = self.other_worker_count or min(counts.values(), default=1)
        workers: dict[int, int] = {}
        for broker_id in broker_ids:
            workers |= dict.fromkeys(worker_ids(broker_id, counts.get(broker_id, other_count)), broker_id)
        if taken := workers.keys() & broker_ids:
            raise RecoveryError(f"{min(taken)} is a worker; name only brokers with --broker, and use --workers")
        return workers

    def _with_workers(self, workers: Mapping[int, int]) -> Iterator[tuple[BrokerConfig, FileSystem]]:
        """Yields this machine's brokers, and those of their workers that get partitions.

        :raises RecoveryError: a broker lacks one of these workers.
        """
        for config, files in self.brokers:
            planned = sorted(BrokerId(worker_id) for worker_id in workers if workers[worker_id] == config.node_id)
            if len(planned) >= config.num_workers:
                raise RecoveryError(
                    f"the first restore has planned num.workers={len(planned) + 1} for broker {config.node_id}. Set "
                    f"that, or empty the restored folders and begin again with --workers {config.num_workers}"
                )
            yield config, files
            for worker_id in planned:
                yield config.of_worker(worker_id), files

    def _adjust(self, state: Round, left_out: Collection[str]) -> None:
        """Defaults that only the old brokers' files had become cluster-wide ones.

        A retention does so only if it keeps more than that of the new brokers, which would otherwise delete history.
        """
        image = image_of(state)
        defaults = {**_NO_RETENTION, **state.topic_defaults}
        defaults.pop("log.flush.interval.messages", None)  # only the new brokers' files may turn syncs off
        for name, value in image.file_settings().items():
            # The broker that has made the restore point may have lacked a line that was in force.
            if name in DELETING_TOPIC_DEFAULTS and value != defaults.get(name, CLUSTER_CONFIG_KEYS[name].default):
                defaults[name] = value
        for name, value in sorted(defaults.items()):
            if name not in image.cluster_config() and self._inherits(name, value):
                state.records.append(config_record(CONFIG_RESOURCE_BROKER, CLUSTER_RESOURCE_NAME, name, value))
        if unknown := sorted(set(left_out) - image.topics.keys()):
            raise RecoveryError(
                f"the restore point of {shown_time(state.time_ms)} has no topic {unknown[0]!r} to leave out"
            )
        for entry in state.partitions:
            entry.is_left_out |= image.topic_names[TopicId(bytes=entry.topic_id)] in left_out
            entry.first_round *= not entry.is_left_out

    def _inherits(self, name: str, old_value: str) -> bool:
        """Returns True if the new cluster needs this default of the old brokers' files."""
        files = [config.topic_defaults for config, _ in self.brokers]
        if name in _NO_RETENTION:
            return any(keeps_more(old_value, file[name]) for file in files if name in file)
        return not any(name in file for file in files)

    async def join(self, cluster_id: str) -> Restored:
        """Restores further nodes of the new cluster with this id. It raises the errors of `restore`."""
        plan = await read_plan(self.store, cluster_id)
        if restore_point_names(await list_keys(self.store, f"{cluster_id}/{RESTORE_POINTS}")):
            raise RecoveryError(f"the cluster {cluster_id} has already run; add an empty node to it in the usual way")
        if others := [config.node_id for config, _ in self.brokers if config.node_id not in plan.racks]:
            raise RecoveryError(f"the first restore was not told of broker {others[0]}; start that one empty")
        if any(len(config.voters) < 2 for config, _ in self.controllers):  # it might form a quorum of its own
            raise RecoveryError("without others in controller.quorum.voters, a controller belongs in the first restore")
        self._require_empty(plan.workers)
        return await self._carry_out(plan, is_first=False)

    def _require_empty(self, workers: Mapping[int, int]) -> None:
        used = []
        for broker, files in self._with_workers(workers):
            for folder in map(str, broker.log_dirs):
                if files.status(f"{folder}/{RESTORING}") is None:
                    claims = FolderClaims(files, [folder], broker.node_id)
                    claims.release()
                    used += [] if claims.claims[folder].is_new else [folder]
        for controller, disk in self.controllers:
            survey = survey_controller(own := controller_folder(controller, disk))
            if (survey.state or survey.damage) and RECOVERED not in disk.names(own.path):
                used.append(str(own.path))
        if used:
            raise RecoveryError(
                f"nothing was changed, because these folders have data: {', '.join(used)}. A restore needs empty ones. "
                "If only the controllers are lost, use `klamm recover`. If only a take-over was interrupted, use "
                "--take-over-for=NEW_ID instead of --take-over"
            )

    async def _carry_out(self, plan: RestorePlan, *, is_first: bool) -> Restored:
        old = image_of(plan.round)
        self.check_metadata(old)
        secret = secrets.token_bytes(SECRET_BYTES)
        recovery = plan_restore(old, plan, self.users, secret)
        if is_first and isinstance(self.store, RehearsalStore):
            await copy_mergeable_objects(self.store, old)
        async with AsyncExitStack() as stack:
            disks: dict[int, LogDirs] = {}
            for config, files in self._with_workers(plan.workers):
                disks[config.node_id] = self._open(config, files, plan.cluster_id)
                stack.push_async_callback(disks[config.node_id].shutdown, clean=False)
            aborted_count = await self._write_logs(plan, old, recovery.state.image, disks)
            stack.pop_all()
            if not all([await log_dirs.shutdown() for log_dirs in disks.values()]):
                raise KafkaStorageError("the logs could not be written to the disk; is it full?")
        if is_first:
            await put_plan(self.store, plan)
        self._write_controllers(recovery)
        for config, files in self._with_workers(plan.workers):
            for folder in config.log_dirs:
                files.remove(f"{folder}/{RESTORING}")
                files.sync_folder(str(folder))
        return Restored(plan, recovery.state.image, aborted_count)

    def _open(self, config: BrokerConfig, files: FileSystem, cluster_id: str) -> LogDirs:
        folders = list(map(str, config.log_dirs))
        first_id = log_dir_id(cluster_id, config.node_id)
        for index, folder in enumerate(folders):
            files.make_folder(folder)
            lock = files.lock(f"{folder}/{LOCK}")
            try:
                _empty_if_begun(files, folder)
                write_file_atomically(files, f"{folder}/{RESTORING}", b"")
                files.sync_folder(folder)
                own_id = log_dir_id(cluster_id, config.node_id, index)
                shared_id = first_id if index else None
                properties = MetaProperties(config.node_id, own_id, cluster_id, self.is_for_tests, shared_id)
                write_meta_properties(files, folder, properties.encode().encode())
            finally:
                files.close(lock)
        claims = FolderClaims(files, folders, config.node_id)
        log_dirs = open_log_dirs(
            claims, files, node_id=config.node_id, clock=SystemClock(), config=LogManagerConfig(), positions={}
        )
        log_dirs.set_cluster_id(cluster_id)
        return log_dirs

    async def _write_logs(
        self, plan: RestorePlan, old: MetadataImage, new: MetadataImage, disks: Mapping[int, LogDirs]
    ) -> int:
        partitions = {}
        defaults = {config.node_id: config.topic_defaults for config, _ in self.brokers}
        for entry in plan.round.partitions:
            topic = new.topics[new.topic_names[TopicId(bytes=entry.topic_id)]]
            partition = topic.partitions[entry.partition]
            logs = []
            for replica in (replica for replica in partition.replicas if replica in disks):
                config = LogConfig.from_topic_config(new.topic_config(topic.name, defaults[new.node_of(replica)]))
                logs.append(disks[replica].create(topic.name, topic.topic_id, entry.partition, config))
            if logs:
                record = old.remote_log(partition.topic_id_partition)
                partitions[entry.topic_id, entry.partition] = RestoredPartition(topic.name, entry, record, logs)
        if partitions:
            await write_logs(self.store, plan, partitions, new)
        for manager in (manager for log_dirs in disks.values() for manager in log_dirs.managers):
            manager.logs.high_watermarks.noted.update(
                {log.topic_partition: log.log_end_offset for log in manager.logs.values()}
            )
        return sum(partition.aborted_count for partition in partitions.values())

    def _write_controllers(self, recovery: RecoveryPlan) -> None:
        folders = [controller_folder(*controller) for controller in self.controllers]
        voters = {
            node_id: Voter(node_id, b"", *address)
            for config, _ in self.controllers
            for node_id, address in config.voters.items()
            if config.node_id in config.voters
        }
        voters |= {folder.voter.node_id: folder.voter for folder in folders}
        if folders:
            write_recovered(recovery, folders, secrets.token_hex(8), voters.values())


def _remove_acls(state: Round) -> int:
    """Takes the ACLs out of a restore point, and returns their number."""
    count = len(image_of(state).access_rules.entries)
    kept = [record for record in state.records if not record.HasField("access_control_entry")]
    del state.records[:]
    state.records.extend(kept)
    return count


def _empty_if_begun(files: FileSystem, folder: str) -> None:
    """Removes what an earlier restore has written. A controller or the file system may have a folder in there, too."""
    if files.status(f"{folder}/{RESTORING}") is not None:
        for name in files.list_folder(folder):
            if is_partition_folder(name):
                files.remove_tree(f"{folder}/{name}")
            elif name not in (RESTORING, LOCK) and not files.is_folder(f"{folder}/{name}"):
                files.remove(f"{folder}/{name}")
