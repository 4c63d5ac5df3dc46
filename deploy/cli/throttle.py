"""Limits what each broker sends and receives for the moves of a plan (KIP-73), while a command carries it out."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

import typer

from ...client.admin import Admin
from ...client.structs import ConfigResource, ConfigResourceType
from ...proto.errors import BrokerIdNotRegisteredError, KafkaError, UnknownTopicOrPartitionError
from ..terminal.output import say
from .move_plan import Plan

_ATTEMPTS_MAX: Final = 10
"""How often it tries to remove a throttle. Each attempt lasts some seconds while there is no active controller."""
_UNITS: Final = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "ki": 2**10, "mi": 2**20, "gi": 2**30}
_SIZE: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,3})?)\s*([kmg]i?)?b?(?:/s)?", re.IGNORECASE | re.ASCII)
_STAYS: Final = (
    "The throttle is still set, and slows down replicas that are not in sync. To remove it, run the same command again "
    "when the cluster is well"
)


def parse_rate(text: str) -> int:
    """Reads bytes per second, such as 50MB or 10MiB. :raises typer.BadParameter: it has another form, or is 0"""
    found = _SIZE.fullmatch(text.strip())
    rate = int(float(found[1]) * _UNITS[(found[2] or "").lower()]) if found else 0
    if rate < 1:
        raise typer.BadParameter(f"{text!r} must be bytes per second, such as 50MB", param_hint="--throttle")
    return rate


@contextmanager
def throttled(admin: Admin, plan: Plan, bytes_per_second: int | None) -> Iterator[None]:
    """Sets the limit as `kafka-reassign-partitions --throttle` does, and removes it at the end, whatever happens."""
    if bytes_per_second is None:
        yield
        return
    brokers = [broker.broker_id for broker in admin.describe_cluster().brokers]
    leaders, followers = _throttled_replicas(plan)
    topics = sorted({name.topic for name in plan.after})

    def alter(rate: str | None, replicas: Callable[[Mapping[str, list[str]], str], str | None]) -> None:
        of_topics = [
            ConfigResource(
                ConfigResourceType.TOPIC,
                topic,
                {
                    "leader.replication.throttled.replicas": replicas(leaders, topic),
                    "follower.replication.throttled.replicas": replicas(followers, topic),
                },
            )
            for topic in topics
        ]
        rates = {f"{side}.replication.throttled.rate": rate for side in ("leader", "follower")}
        of_brokers = [ConfigResource(ConfigResourceType.BROKER, str(broker), rates) for broker in brokers]
        for resources in (of_brokers, of_topics):  # the rates decide, so they come first
            try:
                admin.alter_configs(resources)
            except (BrokerIdNotRegisteredError, UnknownTopicOrPartitionError):
                pass  # removed meanwhile; the others were changed

    try:
        alter(str(bytes_per_second), lambda listed, topic: ",".join(listed.get(topic, ())))
        yield
    finally:
        _remove(lambda: alter(None, lambda listed, topic: None))


def _remove(remove: Callable[[], None]) -> None:
    """Repeats it until there is an active controller. If the throttle stays after all, says what to do about it."""
    removed = False
    try:
        for attempt in range(1, _ATTEMPTS_MAX + 1):
            try:
                remove()
            except KafkaError as error:
                if not error.retriable or attempt == _ATTEMPTS_MAX:
                    raise
                say(f"The throttle cannot be removed yet: {error}", sys.stderr)
            else:
                removed = True
                return
    finally:
        if not removed:
            say(_STAYS, sys.stderr)


def _throttled_replicas(plan: Plan) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Returns the present replicas, any of which may lead, and the new ones, by topic."""
    leaders: dict[str, list[str]] = {}
    followers: dict[str, list[str]] = {}
    for name, replicas in sorted(plan.after.items()):
        partition = plan.before[name]
        new = (set(replicas) - set(partition.replicas)) | set(partition.adding_replicas)
        present = set(partition.replicas) - set(partition.adding_replicas)
        for listed, numbers in ((leaders, present), (followers, new)):
            listed.setdefault(name.topic, []).extend(f"{name.partition}:{broker}" for broker in sorted(numbers))
    return leaders, followers
