"""Limits what each broker sends and receives for the moves of a plan (KIP-73), while the plan is carried out."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from ..client.structs import ConfigResource, ConfigResourceType
from ..proto.errors import BrokerIdNotRegisteredError, KafkaError, UnknownTopicOrPartitionError
from .move_plan import MovePlan

if TYPE_CHECKING:
    from ..client.admin import Admin

_ATTEMPTS_MAX: Final = 10
"""How often it tries to remove a throttle. Each attempt lasts some seconds while there is no active controller."""

type _Settings = list[list[ConfigResource]]
"""The resources of one request after another."""


@contextmanager
def throttled(
    admin: Admin,
    plan: MovePlan,
    bytes_per_second: int | None,
    *,
    on_retry: Callable[[KafkaError], None],
    on_not_removed: Callable[[], None],
) -> Iterator[None]:
    """Sets the limit as `kafka-reassign-partitions --throttle` does, and removes it at the end, whatever happens.

    An empty plan sets and removes it too, which clears the throttle of a killed run. With None it does nothing.

    :param on_retry: called if the removal has failed and is tried again, as it is while no controller is active
    :param on_not_removed: called if the throttle stays, before the error or interrupt that caused this is raised
    """
    if bytes_per_second is None:
        yield
        return
    settings = _settings(plan, [broker.broker_id for broker in admin.describe_cluster().brokers], bytes_per_second)
    try:
        _alter(admin, settings)
        yield
    finally:
        try:
            _remove(admin, settings, on_retry)
        except BaseException:
            on_not_removed()
            raise


def _settings(plan: MovePlan, broker_ids: list[int], bytes_per_second: int) -> _Settings:
    """Returns the settings that throttle a plan.

    The rates of the brokers come first: without them, the lists of the topics have no effect.
    """
    leaders, followers = _throttled_replicas(plan)
    rates = {f"{side}.replication.throttled.rate": str(bytes_per_second) for side in ("leader", "follower")}
    of_topics = [
        ConfigResource(
            ConfigResourceType.TOPIC,
            topic,
            {
                "leader.replication.throttled.replicas": ",".join(leaders[topic]),
                "follower.replication.throttled.replicas": ",".join(followers[topic]),
            },
        )
        for topic in leaders
    ]
    return [[ConfigResource(ConfigResourceType.BROKER, str(broker), rates) for broker in broker_ids], of_topics]


def _alter(admin: Admin, settings: _Settings) -> None:
    for resources in settings:
        # A broker or topic may have been removed since the plan was made. The others are changed all the same.
        with suppress(BrokerIdNotRegisteredError, UnknownTopicOrPartitionError):
            admin.alter_configs(resources)


def _remove(admin: Admin, settings: _Settings, on_retry: Callable[[KafkaError], None]) -> None:
    deletions = [
        [
            ConfigResource(resource.resource_type, resource.name, dict.fromkeys(resource.configs))
            for resource in resources
        ]
        for resources in settings
    ]
    for attempt in range(1, _ATTEMPTS_MAX + 1):
        try:
            _alter(admin, deletions)
        except KafkaError as error:
            if not error.retriable or attempt == _ATTEMPTS_MAX:
                raise
            on_retry(error)
        else:
            return


def _throttled_replicas(plan: MovePlan) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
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
