"""The work of `klamm restore URL` (docs/operations/disaster-recovery.md)."""

import asyncio
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from ...base.bucket_url import BucketUrl
from ...base.suggested_command import klamm_command
from ...base.wording import time_span
from ...broker.bucket.bucket import open_store
from ...broker.bucket.config import REHEARSAL_DIR, BucketConfig
from ...broker.bucket.round_objects import RestorePointName, image_of, restore_point_names
from ...broker.bucket.store import Store
from ...broker.log.errors import LogDirectoryError
from ...broker.settings.config import BrokerConfig
from ...cluster.image import MetadataImage
from ...cluster.records import CONFIG_RESOURCE_BROKER
from ...controller.first_users import credentials_from
from ...controller.raft.contract import RaftError
from ...controller.raft.durable_files import DiskFiles
from ...controller.recovery.plan import RecoveryError
from ...node.process.file_system import RealFileSystem
from ...node.process.system_clock import SystemClock
from ...node.security.authorization import Authorization
from ...node.settings.node_config import ConfigDefinition
from ...node.settings.setting import build, key_of, keys_of
from ...operations.restored_ends import ends_and_steps
from ...proto.errors import KafkaConfigurationError, KafkaError
from ...proto.identifiers import TopicId
from ...proto.rounds_pb2 import Round
from .lineage import list_keys, list_restore_points, only_cluster, shown_time, take_over, topics_with_history
from .restore_check import check_restore
from .restoring import Machine, Restored
from .survey import load_roles

AGE_MS_MAX: Final = 25 * 3_600_000
"""The default of --max-age: the longest pause of an idle cluster, and an hour to spare."""
_SILENCE_MS: Final = 30_000
"""Three times the usual interval of restore points."""


class LoginsNeededError(Exception):
    """The restore point has users or ACLs, and the local cluster that it would go into is open to everyone."""


@dataclass(frozen=True, kw_only=True)
class RestoreOptions:
    """What to restore, and into which nodes. The help of `klamm restore` explains the options."""

    url: str
    config_files: Sequence[Path]
    bucket_settings: Sequence[str]  # NAME=VALUE
    old_cluster_id: str | None
    at_ms: int | None
    left_out_topics: Sequence[str]
    other_brokers: Mapping[int, str]  # the rack of each broker on another machine
    other_worker_count: int | None
    join: str | None
    list_only: bool
    check_only: bool
    is_rehearsal: bool
    take_over: bool
    take_over_for: str | None
    old_is_down: bool  # take over without waiting to see whether the old cluster still makes restore points
    is_testing: bool
    age_ms_max: int | None = None  # of the restore point that is checked; None: the default
    allows_open: bool = False  # --no-secure
    is_open_local_cluster: bool = False
    users: Sequence[str] = ()  # the logins of a secure local cluster, written as for --add-scram


def run_restore(options: RestoreOptions) -> int:
    """Restores the nodes on this machine, and prints what happened.

    Returns the exit code: 0 for success, 1 for a refusal or a failure, and 2 for a wrong option or configuration.

    :raises LoginsNeededError: the restore point needs a secure local cluster
    """
    try:
        roles = [load_roles(file) for file in dict.fromkeys(options.config_files)]
        brokers = [config for config, _ in roles if config is not None]
        authorizations = [config.authorization for of_file in roles for config in of_file if config is not None]
        bucket_config = _bucket_config(options.url, brokers, options.bucket_settings)
        _check_rehearsal(options, bucket_config)
        machine = Machine(
            open_store(bucket_config, RealFileSystem()),
            [(config, RealFileSystem()) for config in brokers],
            [(config, DiskFiles()) for _, config in roles if config is not None],
            options.is_testing,
            credentials_from(options.users),
            partial(_check_protection, options, brokers, authorizations),
            options.other_worker_count,
            leaves_out_acls=options.allows_open and _know_nothing_of_acls(authorizations),
        )
        asyncio.run(_run(machine, options))
    except (KafkaError, RecoveryError, RaftError, LogDirectoryError, OSError) as error:
        print(f"klamm restore: {error}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1
    except KeyboardInterrupt:
        print("klamm restore: interrupted; run it again before you start a node", file=sys.stderr)
        raise
    return 0


def _check_rehearsal(options: RestoreOptions, config: BucketConfig) -> None:
    """Refuses nodes that would write to the bucket in a rehearsal, or would have no real backup after a restore."""
    if options.is_rehearsal and not config.rehearsal_folder:
        raise KafkaConfigurationError(f"for --rehearse, set {REHEARSAL_DIR} to a folder that all these nodes share")
    if config.rehearsal_folder and not options.is_rehearsal:
        raise KafkaConfigurationError(f"these nodes have {REHEARSAL_DIR}; remove that, or add --rehearse")


def _know_nothing_of_acls(authorizations: Sequence[Authorization]) -> bool:
    """Returns True if none of these nodes checks ACLs, and one of them would not start in a cluster that has some."""
    return any(node.lacks_line for node in authorizations) and not any(node.enabled for node in authorizations)


def _check_protection(
    options: RestoreOptions,
    brokers: Sequence[BrokerConfig],
    authorizations: Sequence[Authorization],
    old: MetadataImage,
) -> None:
    """Refuses to restore a protected cluster into nodes that would serve its records to everyone, or not start."""
    if not options.allows_open:
        _refuse_open_nodes(options, brokers, old)
    for authorization in authorizations:
        authorization.check_start(old.access_rules)


def _refuse_open_nodes(options: RestoreOptions, brokers: Sequence[BrokerConfig], old: MetadataImage) -> None:
    if options.is_open_local_cluster and (old.access_rules.entries or old.scram_credentials):
        raise LoginsNeededError
    for config in brokers:
        if old.access_rules.entries and not config.authorization.enabled:
            raise RecoveryError(
                f"the cluster has ACLs, which broker {config.node_id} would not check. Set authorizer.class.name, or "
                "add --no-secure to let every client do everything"
            )


def _bucket_config(url: str, brokers: Sequence[BrokerConfig], settings: Sequence[str]) -> BucketConfig:
    definition = ConfigDefinition(keys_of(BucketConfig))
    name = key_of(BucketConfig, "url").name
    given = {key: value for key, _, value in (setting.partition("=") for setting in settings) if key in definition.keys}
    config = build(BucketConfig, definition.resolve(given | {name: url}))
    for broker_config in brokers:  # they would not find the history of tiered topics
        if broker_config.bucket.url is None or BucketUrl.parse(broker_config.bucket.url) != BucketUrl.parse(url):
            raise KafkaConfigurationError(f"broker {broker_config.node_id} needs {name}={url}")
    return brokers[0].bucket if brokers else config


async def _run(machine: Machine, options: RestoreOptions) -> None:
    if options.list_only:
        await _list(machine.store, options.old_cluster_id)
    elif options.check_only:
        await _check(machine.store, options)
    elif options.take_over_for:
        await _take_over(machine.store, options.take_over_for, options)
    else:
        restored = await _restore(machine, options)
        _describe(restored, machine, options.url if options.join is None else None)
        if options.take_over:
            await _take_over_after_restore(machine.store, restored.plan.cluster_id, options)
        elif options.join is None:  # the first restore has said this, or has taken over
            _describe_dependence(restored, options)


async def _list(store: Store, cluster_id: str | None) -> None:
    names = (
        await list_restore_points(store, cluster_id) if cluster_id else restore_point_names(await list_keys(store, ""))
    )
    for name in names:
        print(name.cluster_id, shown_time(name.time_ms))


async def _check(store: Store, options: RestoreOptions) -> None:
    cluster_id = options.old_cluster_id or await only_cluster(store)
    began_ms = SystemClock().wall_ms()  # the download may take hours
    state = await check_restore(store, cluster_id, options.at_ms)
    print(f"The cluster {cluster_id} can be restored as it was at {shown_time(state.time_ms)}.")
    _describe_left_out(state, image_of(state))
    if state.held_back:
        names = ", ".join(name for tied in state.held_back for name in tied.names)
        raise RecoveryError(f"these partitions are held back, and would lack their newest records: {names}")
    check_age(began_ms - state.time_ms, options.age_ms_max, is_newest=options.at_ms is None)


def check_age(age_ms: int, age_ms_max: int | None, *, is_newest: bool) -> None:
    """Checks the age of a restore point. One that was chosen by its time has no limit unless the user gives one.

    :raises RecoveryError: it is too old
    """
    if age_ms_max is None and is_newest:
        age_ms_max = AGE_MS_MAX
    if age_ms_max is not None and age_ms > age_ms_max:
        raise RecoveryError(
            f"that restore point is {time_span(age_ms)} old, and --max-age allows {time_span(age_ms_max)}. Even an "
            "idle cluster makes one every day. Check with `klamm status` that the cluster runs and is being backed up"
        )


async def _restore(machine: Machine, options: RestoreOptions) -> Restored:
    def skipped(name: RestorePointName, error: Exception) -> None:
        time = shown_time(name.time_ms)
        print(f"The restore point of {time} is not complete ({error}). Trying the one before.", flush=True)

    if options.join is not None:
        return await machine.join(options.join)
    return await machine.restore(
        options.old_cluster_id,
        at_ms=options.at_ms,
        racks=options.other_brokers,
        left_out=options.left_out_topics,
        on_skipped=skipped,
        on_acls_left_out=_say_acls_left_out,
    )


def _say_acls_left_out(count: int) -> None:
    print(f"The new cluster has no ACLs, because a file lacks authorizer.class.name. The old one had {count}.")
    print("To keep them, set that line, even to an empty value, and restore again into empty folders.")


async def _take_over_after_restore(store: Store, cluster_id: str, options: RestoreOptions) -> None:
    """Takes over, and first says how to continue, because the same command would now refuse the restored folders."""
    # The files name the bucket's endpoint and keys.
    configs = [word for file in dict.fromkeys(options.config_files) for word in ("--config", file)]
    print("Taking over. If this is interrupted and the nodes keep their data, finish it with:")
    command = klamm_command("restore", options.url, options=[*configs, f"--take-over-for={cluster_id}"])
    print(f"  {command}", flush=True)
    await _take_over(store, cluster_id, options)


async def _take_over(store: Store, cluster_id: str, options: RestoreOptions) -> None:
    silence_ms = 0 if options.old_is_down else _SILENCE_MS
    unowned_ids = await take_over(store, cluster_id, silence_ms, _say_waiting, options.old_cluster_id)
    print("The new cluster has taken over. If the old one runs again, it refuses writes.")
    print("Its restore points stay for remote.log.backup.retention.ms, so you can restore again with another --at.")
    for unowned_id in unowned_ids:
        print(f"If the earlier cluster {unowned_id} is gone for good too, run:")
        command = klamm_command(
            "restore", options.url, options=[f"--take-over-for={cluster_id}", f"--cluster={unowned_id}"]
        )
        print(f"  {command}")


def _describe_dependence(restored: Restored, options: RestoreOptions) -> None:
    """Says what a cluster that has not taken over still needs of the old one."""
    topics = ", ".join(topics_with_history(restored.image))
    if options.is_rehearsal:
        print("This is a rehearsal: the new cluster never writes to the bucket, and is not backed up there.")
        if topics:
            print(f"It loses the older records of these topics when the original deletes them: {topics}")
        return
    if topics:
        print(f"The old cluster's objects have the history of these topics, and stay while it is needed: {topics}")
        print("Do not delete them by hand.")
    print(f"If you discard the new cluster without a take-over, delete the objects under {restored.plan.cluster_id}/.")
    print(f"If the old cluster is gone for good, add --take-over-for={restored.plan.cluster_id}.")


def _say_waiting(wait_ms: int) -> None:
    print(f"Waiting {wait_ms / 1000:.0f} s to see whether the old cluster still makes restore points.", flush=True)


def _describe(restored: Restored, machine: Machine, url: str | None) -> None:
    plan = restored.plan
    image = restored.image
    print(f"Restored the cluster {plan.old_cluster_id} as it was at {shown_time(plan.round.time_ms)}.")
    print(f"Its new id is {plan.cluster_id}. Topics: {len(image.topics)}, partitions: {image.partition_count}.")
    print(f"Open transactions were aborted ({restored.aborted_count} markers). Restart all clients.")
    _describe_ends(image, plan.restored_ms)
    _describe_left_out(plan.round, image)
    _describe_fewer_replicas(image_of(plan.round), len(plan.racks))
    if missing_settings := _missing_settings(plan.round):
        print("Secrets and the settings of single brokers are not restored. Give these again if you still need them:")
        print(*missing_settings, sep="\n")
    if plan.round.held_back:
        _describe_held_back(plan.round, image)
    voters = {voter for config, _ in machine.controllers for voter in config.voters}
    if url and (len(plan.racks) > len(machine.brokers) or not 0 < len(machine.controllers) >= len(voters)):
        command = klamm_command("restore", url, options=["--config", "FILE", f"--join={plan.cluster_id}"])
        print(f"Before you start any node, run on the others: {command}")


def _describe_ends(image: MetadataImage, restored_ms: int) -> None:
    ends = {
        name: restore.ends
        for name in image.topics
        for restore in image.restores(name)
        if restore.time_ms == restored_ms
    }
    if ends:
        print(ends_and_steps(ends))


def _describe_left_out(state: Round, image: MetadataImage) -> None:
    left_out = {image.topic_names[TopicId(bytes=entry.topic_id)] for entry in state.partitions if entry.is_left_out}
    if left_out:
        print(f"These topics lack records (--leave-out or remote.log.copy.disable): {', '.join(sorted(left_out))}")


def _describe_fewer_replicas(old: MetadataImage, broker_count: int) -> None:
    counts = (len(partition.target_replicas or partition.replicas) for _, partition in old.partitions())
    old_factor = max(counts, default=0)
    if old_factor > broker_count:
        print(f"The replication factor falls from {old_factor} to {broker_count}, the number of brokers.")
        print("If there are more, restore again into empty folders, and name the others with --broker.")


def _describe_held_back(state: Round, image: MetadataImage) -> None:
    for entry in state.partitions:
        if entry.held_since_ms:
            name = f"{image.topic_names[TopicId(bytes=entry.topic_id)]}-{entry.partition}"
            print(
                f"The backup of {name} was held back, so it lacks the records after {shown_time(entry.held_since_ms)}."
            )
    # The next restore point may have followed within the same second.
    whole_time = datetime.fromtimestamp(state.whole_time_ms / 1000, UTC).isoformat(timespec="milliseconds")
    print("If a program wrote its results there without a transaction, they are lost, but its input may count as done.")
    print("Either reset its group's offsets, or go back to the last restore point in which nothing was held back.")
    print(f"For that, restore again with --at={whole_time} into empty folders.")


def _missing_settings(state: Round) -> list[str]:
    """Returns a line for each dynamic setting that the restored cluster lacks."""
    lines = []
    for record in state.records:
        config = record.config
        if config.resource_type != CONFIG_RESOURCE_BROKER:
            continue
        if config.resource_name:
            lines.append(f"  broker {config.resource_name}: {config.key}")
        elif not config.HasField("value"):
            lines.append(f"  all brokers: {config.key}")
    return sorted(lines)
