"""Periodically moves leadership back to the preferred leaders.

While a broker is away, others lead its partitions, and they go on leading after it has returned. Like Kafka's KRaft
controllers, this checks every `leader.imbalance.check.interval.seconds`, and elects the preferred leader wherever that
is possible. It does so in steps, because writes to a partition wait while its leader changes.
"""

import asyncio
import logging
import uuid
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from ..cluster.image import MetadataImage
from ..proto.command_pb2 import (
    ELECTION_PREFERRED,
    Command,
    ElectLeadersCommand,
    TopicPartitionReference,
)
from ..proto.errors import ErrorCode
from ..proto.identifiers import TopicPartition
from .active_controller import ActiveController

logger = logging.getLogger(__name__)

ELECTIONS_MAX: Final = 250
"""The maximum per step."""
STEP_PAUSE_S: Final = 0.5
"""Time for the brokers to apply a step, and for clients to follow, before the next one."""

_SETTLE_S: Final = 40.0
"""How long a broker must have been back. It may have a new address, and DNS often keeps the old one for 30 seconds."""

type Replicas = AbstractSet[tuple[str, int, int]]
"""Topic, partition and broker."""


def imbalanced(
    image: MetadataImage,
    limit: int = ELECTIONS_MAX,
    full: AbstractSet[int] = frozenset(),
    damaged: Replicas = frozenset(),
) -> list[TopicPartition]:
    """Returns up to `limit` partitions that their preferred leader could lead but does not. Pure.

    Brokers in `full` get no leadership back, because their disks are full or others may not reach them.
    Nor do those in maintenance, or `damaged` replicas, which would only hand it over again (rule 39).
    """
    partitions = (
        TopicPartition(topic.name, partition.partition)
        for topic, partition in image.partitions()
        if partition.leader != partition.preferred_leader
        and partition.preferred_leader in partition.isr
        and image.is_active(partition.preferred_leader)
        and not image.brokers[partition.preferred_leader].in_maintenance
        and partition.preferred_leader not in full
        and (topic.name, partition.partition, partition.preferred_leader) not in damaged
    )
    return list(islice(partitions, limit))


async def balance_once(
    controller: ActiveController, full: AbstractSet[int] = frozenset(), damaged: Replicas = frozenset()
) -> int:
    """Proposes one election for up to `ELECTIONS_MAX` such partitions, and returns how many got their leader."""
    wanted = imbalanced(controller.image, ELECTIONS_MAX, full, damaged) if controller.is_active else []
    if not wanted:
        return 0
    election = ElectLeadersCommand(
        election_type=ELECTION_PREFERRED,
        partitions=[TopicPartitionReference(topic=topic, partition=partition) for topic, partition in wanted],
    )
    response = await controller.propose(Command(request_id=uuid.uuid4().bytes, elect_leaders=election))
    logger.info("leaders_balanced partitions=%d error=%s", len(wanted), ErrorCode.of(response.error_code).name)
    if response.error_code:
        return 0
    return len(wanted) - sum(outcome.error_code != ErrorCode.NONE for outcome in response.elect_leaders.partitions)


async def keep_balanced(
    controller: ActiveController,
    interval_s: float,
    full_brokers: Callable[[], AbstractSet[int]] = frozenset,
    damaged: Callable[[], Replicas] = frozenset,
) -> None:
    """Checks every `interval_s` seconds, forever. Only the active controller acts."""
    settle_s = min(_SETTLE_S, interval_s)
    while True:
        await asyncio.sleep(interval_s - settle_s)
        known_epochs = {broker.broker_epoch for broker in controller.image.brokers.values()}
        await asyncio.sleep(settle_s)
        while True:
            excluded = full_brokers() | _started_since(controller, known_epochs)
            if await balance_once(controller, excluded, damaged()) < ELECTIONS_MAX:
                break
            await asyncio.sleep(STEP_PAUSE_S)


def _started_since(controller: ActiveController, known_epochs: AbstractSet[int]) -> set[int]:
    brokers = controller.image.brokers.values()
    return {broker.broker_id for broker in brokers if broker.broker_epoch not in known_epochs}
