"""`kafka-topics` for the image: many compose files create their topics with it, or ask it whether the node is healthy.

It speaks Kafka's protocol, because those files name a port for Kafka clients. `klamm topics` can do more.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Sequence

import aiokafka.errors
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

_DEFAULT = -1
"""The number of partitions or replicas that the cluster gives to a topic."""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="kafka-topics", description="Create, list, describe and delete topics.")
    parser.add_argument("--bootstrap-server", required=True, metavar="HOST:PORT", help="the port for Kafka clients")
    action = parser.add_mutually_exclusive_group(required=True)
    for name in ("create", "delete", "describe", "list"):
        action.add_argument(f"--{name}", action="store_const", const=name, dest="action")
    parser.add_argument("--topic", action="append", default=[], help="can be repeated")
    parser.add_argument("--partitions", type=int, default=_DEFAULT)
    parser.add_argument("--replication-factor", type=int, default=_DEFAULT)
    parser.add_argument("--config", action="append", default=[], metavar="KEY=VALUE", help="can be repeated")
    parser.add_argument("--if-not-exists", action="store_true")
    parser.add_argument("--if-exists", action="store_true")
    return parser


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code."""
    parser = _parser()
    given = parser.parse_args(arguments)
    if given.action in ("create", "delete") and not given.topic:
        parser.error("--topic is missing")
    try:
        return asyncio.run(_run(given))
    except aiokafka.errors.KafkaError as error:
        print(f"kafka-topics: {error}", file=sys.stderr)
        return 1


async def _run(given: argparse.Namespace) -> int:
    admin = AIOKafkaAdminClient(bootstrap_servers=given.bootstrap_server)
    await admin.start()
    try:
        if given.action == "create":
            response = await admin.create_topics([_new_topic(name, given) for name in given.topic])
            skipped = aiokafka.errors.TopicAlreadyExistsError if given.if_not_exists else None
            return _report("Created", [error[:2] for error in response.topic_errors], skipped)
        if given.action == "delete":
            response = await admin.delete_topics(given.topic)
            skipped = aiokafka.errors.UnknownTopicOrPartitionError if given.if_exists else None
            return _report("Deleted", response.topic_error_codes, skipped)
        if given.action == "list":
            print(*sorted(await admin.list_topics()), sep="\n")
            return 0
        found = await admin.describe_topics(given.topic or None)
        for topic in sorted(found, key=lambda each: str(each["topic"])):
            for partition in sorted(topic["partitions"], key=lambda each: int(each["partition"])):
                replicas, isr = (",".join(map(str, partition[key])) for key in ("replicas", "isr"))
                print(
                    f"Topic: {topic['topic']}\tPartition: {partition['partition']}\tLeader: {partition['leader']}\t"
                    f"Replicas: {replicas}\tIsr: {isr}"
                )
        return 0
    finally:
        await admin.close()


def _new_topic(name: str, given: argparse.Namespace) -> NewTopic:
    has_default = _DEFAULT in (given.partitions, given.replication_factor)
    return NewTopic(
        name,
        given.partitions,
        given.replication_factor,
        replica_assignments={} if has_default else None,
        topic_configs=dict(config.split("=", 1) for config in given.config),
    )


def _report(done: str, errors: Sequence[tuple[str, int]], skipped: type[Exception] | None) -> int:
    """Prints what happened to each topic; returns the exit code."""
    code = 0
    for name, number in errors:
        error = aiokafka.errors.for_code(number)
        if error is aiokafka.errors.NoError:
            print(f"{done} topic {name}.")
        elif error is not skipped:
            print(f"kafka-topics: {name}: {error.__name__}", file=sys.stderr)
            code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
