"""`python -m klamm.deploy.node.restore`: the program behind `klamm restore URL` (docs/operations/object-storage.md).

Exit code: 0 done, 1 refused or failed (the message says why and what to do), 2 wrong usage or configuration.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Final

from ...broker.bucket.bucket import open_store
from ...broker.bucket.config import BucketConfig
from ...broker.bucket.round_objects import ROUNDS, RoundName, round_names
from ...broker.config import BrokerConfig
from ...broker.log.errors import LogDirectoryError
from ...cluster.process.file_system import RealFileSystem
from ...cluster.settings.node_config import ConfigDefinition
from ...cluster.settings.setting import build, key_of, keys_of
from ...controller.first_users import add_option, parse_users
from ...controller.raft.contract import RaftError
from ...controller.raft.durable_files import DiskFiles
from ...controller.recovery.plan import RecoveryError
from ...proto.bucket_url import BucketUrl
from ...proto.errors import KafkaConfigurationError, KafkaError
from ...proto.identifiers import TopicId
from .restoring import Machine, Restored, list_keys, shown_time, take_over
from .survey import load_roles

_SILENCE_MS: Final = 30_000
"""Three times the usual interval of rounds."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code. cli/archive.py explains the options."""
    parser = argparse.ArgumentParser(prog="klamm restore", description="Bring back a cluster from its bucket.")
    parser.add_argument("url")
    parser.add_argument("--config", type=Path, action="append", default=[], metavar="FILE")
    parser.add_argument("--broker", type=broker, action="append", default=[], metavar="ID[:RACK]")
    parser.add_argument("--setting", action="append", default=[], metavar="NAME=VALUE")
    parser.add_argument("--leave-out", action="append", default=[], metavar="TOPIC")
    parser.add_argument("--at", type=time, metavar="TIME")
    for option in ("--cluster", "--join", "--take-over-for"):
        parser.add_argument(option, metavar="ID")
    for option in ("--take-over", "--list", "--testing", "--old-is-down"):
        parser.add_argument(option, action="store_true")
    add_option(parser)
    given = parser.parse_args(arguments)
    try:
        roles = [load_roles(file) for file in dict.fromkeys(given.config)]
        brokers = [config for config, _ in roles if config is not None]
        machine = Machine(
            open_store(_bucket_config(given.url, brokers, given.setting), RealFileSystem()),
            [(config, RealFileSystem()) for config in brokers],
            [(config, DiskFiles()) for _, config in roles if config is not None],
            given.testing,
            parse_users(parser, given.add_scram),
        )
        asyncio.run(_run(machine, given))
    except (KafkaError, RecoveryError, RaftError, LogDirectoryError, OSError) as error:
        print(f"klamm restore: {error}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1
    except KeyboardInterrupt:
        print("klamm restore: interrupted; run it again before you start a node", file=sys.stderr)
        return 1
    return 0


def broker(text: str) -> tuple[int, str]:
    """argparse names this function, and the next, if a value is wrong."""
    broker_id, _, rack = text.partition(":")
    if not 0 <= int(broker_id) < 2**31:
        raise ValueError(text)
    return int(broker_id), rack


def time(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def _bucket_config(url: str, brokers: Sequence[BrokerConfig], settings: Sequence[str]) -> BucketConfig:
    definition = ConfigDefinition(keys_of(BucketConfig))
    name = key_of(BucketConfig, "url").name
    given = {key: value for key, _, value in (setting.partition("=") for setting in settings) if key in definition.keys}
    config = build(BucketConfig, definition.resolve(given | {name: url}))
    for broker_config in brokers:  # they would not find the history of tiered topics
        if broker_config.bucket.url is None or BucketUrl.parse(broker_config.bucket.url) != BucketUrl.parse(url):
            raise KafkaConfigurationError(f"broker {broker_config.node_id} needs {name}={url}")
    return brokers[0].bucket if brokers else config


async def _run(machine: Machine, given: argparse.Namespace) -> None:
    def skipped(name: RoundName, error: Exception) -> None:
        print(f"The round of {shown_time(name.time_ms)} is not complete ({error}). Trying the one before.", flush=True)

    if given.list:
        for name in round_names(await list_keys(machine.store, f"{given.cluster}/{ROUNDS}" if given.cluster else "")):
            print(name.cluster_id, shown_time(name.time_ms))
        return
    cluster_id = given.take_over_for
    if cluster_id is None:
        if given.join is None:
            restored = await machine.restore(
                given.cluster, at_ms=given.at, racks=dict(given.broker), left_out=given.leave_out, on_skipped=skipped
            )
        else:
            restored = await machine.join(given.join)
        _describe(restored, machine, given.url if given.join is None else None)
        cluster_id = restored.plan.cluster_id
    if given.take_over or given.take_over_for:
        await take_over(machine.store, cluster_id, 0 if given.old_is_down else _SILENCE_MS, _say_waiting)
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
    voters = {voter for config, _ in machine.controllers for voter in config.voters}
    if url and (len(plan.racks) > len(machine.brokers) or not 0 < len(machine.controllers) >= len(voters)):
        print(
            f"Before you start any node, run on the others: klamm restore {url} --config FILE --join={plan.cluster_id}"
        )


if __name__ == "__main__":
    sys.exit(main())
