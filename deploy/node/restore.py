"""The work of `klamm restore URL` (docs/operations/object-storage.md)."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from ...broker.bucket.bucket import open_store
from ...broker.bucket.config import BucketConfig
from ...broker.bucket.round_objects import ROUNDS, RoundName, round_names
from ...broker.config import BrokerConfig
from ...broker.log.errors import LogDirectoryError
from ...cluster.image import MetadataImage
from ...cluster.process.file_system import RealFileSystem
from ...cluster.records import CONFIG_RESOURCE_BROKER
from ...cluster.settings.node_config import ConfigDefinition
from ...cluster.settings.setting import build, key_of, keys_of
from ...controller.first_users import credentials_from
from ...controller.raft.contract import RaftError
from ...controller.raft.durable_files import DiskFiles
from ...controller.recovery.plan import RecoveryError
from ...proto.bucket_url import BucketUrl
from ...proto.errors import KafkaConfigurationError, KafkaError
from ...proto.identifiers import TopicId
from ...proto.rounds_pb2 import Round
from .restoring import Machine, Restored, list_keys, shown_time, take_over
from .survey import load_roles

_SILENCE_MS: Final = 30_000
"""Three times the usual interval of rounds."""


class LoginsNeededError(Exception):
    """The round has users or ACLs, and the local cluster that it would go into is open to everyone."""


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
    take_over: bool
    take_over_for: str | None
    old_is_down: bool  # take over without waiting to see whether the old cluster still makes rounds
    is_testing: bool
    allows_open: bool = False  # --no-secure
    is_open_local_cluster: bool = False
    users: Sequence[str] = ()  # the logins of a secure local cluster, written as for --add-scram


def run_restore(options: RestoreOptions) -> int:
    """Restores the nodes on this machine, and prints what happened.

    Returns the exit code: 0 for success, 1 for a refusal or a failure, and 2 for a wrong option or configuration.

    :raises LoginsNeededError: the round needs a secure local cluster
    """
    try:
        roles = [load_roles(file) for file in dict.fromkeys(options.config_files)]
        brokers = [config for config, _ in roles if config is not None]
        machine = Machine(
            open_store(_bucket_config(options.url, brokers, options.bucket_settings), RealFileSystem()),
            [(config, RealFileSystem()) for config in brokers],
            [(config, DiskFiles()) for _, config in roles if config is not None],
            options.is_testing,
            credentials_from(options.users),
            partial(_check_protection, options, brokers),
            options.other_worker_count,
        )
        asyncio.run(_run(machine, options))
    except (KafkaError, RecoveryError, RaftError, LogDirectoryError, OSError) as error:
        print(f"klamm restore: {error}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1
    except KeyboardInterrupt:
        print("klamm restore: interrupted; run it again before you start a node", file=sys.stderr)
        raise
    return 0


def _check_protection(options: RestoreOptions, brokers: Sequence[BrokerConfig], old: MetadataImage) -> None:
    """Refuses to restore a protected cluster into nodes that would serve its records to everyone."""
    if options.allows_open:
        return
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
    def skipped(name: RoundName, error: Exception) -> None:
        print(f"The round of {shown_time(name.time_ms)} is not complete ({error}). Trying the one before.", flush=True)

    if options.list_only:
        prefix = f"{options.old_cluster_id}/{ROUNDS}" if options.old_cluster_id else ""
        for name in round_names(await list_keys(machine.store, prefix)):
            print(name.cluster_id, shown_time(name.time_ms))
        return
    cluster_id = options.take_over_for
    if cluster_id is None:
        if options.join is None:
            restored = await machine.restore(
                options.old_cluster_id,
                at_ms=options.at_ms,
                racks=options.other_brokers,
                left_out=options.left_out_topics,
                on_skipped=skipped,
            )
        else:
            restored = await machine.join(options.join)
        _describe(restored, machine, options.url if options.join is None else None)
        cluster_id = restored.plan.cluster_id
    if options.take_over or options.take_over_for:
        await take_over(machine.store, cluster_id, 0 if options.old_is_down else _SILENCE_MS, _say_waiting)
        print("After its first round, the new cluster deletes the old one's rounds, and the objects it does not need.")
    else:
        print(f"The old cluster's objects are only read. If it is gone for good, add --take-over-for={cluster_id}.")


def _say_waiting(wait_ms: int) -> None:
    print(f"Waiting {wait_ms / 1000:.0f} s to see whether the old cluster still makes rounds.", flush=True)


def _describe(restored: Restored, machine: Machine, url: str | None) -> None:
    plan = restored.plan
    image = restored.image
    print(f"Restored the cluster {plan.old_cluster_id} as it was at {shown_time(plan.round.time_ms)}.")
    print(f"Its new id is {plan.cluster_id}. Topics: {len(image.topics)}, partitions: {image.partition_count}.")
    print(f"Open transactions were aborted ({restored.aborted_count} markers). Restart all clients.")
    left_out = {
        image.topic_names[TopicId(bytes=entry.topic_id)] for entry in plan.round.partitions if entry.is_left_out
    }
    if left_out:
        print(f"These topics lack records (--leave-out or remote.log.copy.disable): {', '.join(sorted(left_out))}")
    if missing_settings := _missing_settings(plan.round):
        print("Secrets and the settings of single brokers are not restored. Give these again if you still need them:")
        print(*missing_settings, sep="\n")
    if plan.round.held_back:
        _describe_held_back(plan.round, image)
    voters = {voter for config, _ in machine.controllers for voter in config.voters}
    if url and (len(plan.racks) > len(machine.brokers) or not 0 < len(machine.controllers) >= len(voters)):
        print(
            f"Before you start any node, run on the others: klamm restore {url} --config FILE --join={plan.cluster_id}"
        )


def _describe_held_back(state: Round, image: MetadataImage) -> None:
    for entry in state.partitions:
        if entry.held_since_ms:
            name = f"{image.topic_names[TopicId(bytes=entry.topic_id)]}-{entry.partition}"
            print(
                f"The backup of {name} was held back, so it lacks the records after {shown_time(entry.held_since_ms)}."
            )
    # The next round may have followed within the same second.
    whole_time = datetime.fromtimestamp(state.whole_time_ms / 1000, UTC).isoformat(timespec="milliseconds")
    print("If a program wrote its results there without a transaction, they are lost, but its input may count as done.")
    print("Either reset its group's offsets, or go back to the last round in which nothing was held back.")
    print(f"For that, restore into empty folders with --at={whole_time} before a new cluster takes over.")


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
