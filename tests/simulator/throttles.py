"""Throttles for replication (KIP-73), which the operator sets while replicas move, and removes later.

They slow down replicas that are not in sync. Once they are gone, every replica must come back into the ISR.
"""

import asyncio
from random import Random
from typing import Final

from klamm.client.structs import ConfigResource, ConfigResourceType
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC
from simulator.administration import operate
from simulator.worlds.cluster import ClusterWorld

_TOPICS: Final = ("t", "compacted")
_SIDES: Final = ("leader", "follower")
_RATES: Final = tuple(f"{side}.replication.throttled.rate" for side in _SIDES)
_REPLICAS: Final = tuple(f"{side}.replication.throttled.replicas" for side in _SIDES)
_LOOK_S: Final = 0.25


def throttle(world: ClusterWorld, random: Random) -> None:
    """Throttles some replicas. At the lowest rate, a batch of a few hundred bytes takes minutes."""
    brokers = sorted(world.brokers)
    listed = ",".join(f"0:{broker}" for broker in random.sample(brokers, 2))
    replicas = random.choice(("*", "*", listed))
    rate = random.choice(("1", "200", "2000"))
    names = random.choice(([""], [str(broker) for broker in brokers]))  # "": all brokers
    settings = dict.fromkeys(random.choice((_RATES, _RATES, _RATES, _RATES[:1], _RATES[1:])), rate)
    resources = [ConfigResource(ConfigResourceType.BROKER, name, settings) for name in names]
    resources += [
        ConfigResource(ConfigResourceType.TOPIC, name, dict.fromkeys(_REPLICAS, replicas)) for name in _TOPICS
    ]
    operate(world, f"throttle {rate} B/s {replicas}", lambda admin: admin.alter_configs(resources))


def unthrottle(world: ClusterWorld, random: Random) -> None:
    """Removes the rates, or only the replicas for which they count: either is enough."""
    if random.random() < 0.5:
        names = ["", *map(str, sorted(world.brokers))]
        resources = [ConfigResource(ConfigResourceType.BROKER, name, dict.fromkeys(_RATES)) for name in names]
    else:
        resources = [ConfigResource(ConfigResourceType.TOPIC, name, dict.fromkeys(_REPLICAS)) for name in _TOPICS]
    what = "rates" if resources[0].resource_type is ConfigResourceType.BROKER else "replicas"
    operate(world, f"unthrottle {what}", lambda admin: admin.alter_configs(resources))


async def keep_unthrottling(world: ClusterWorld) -> None:
    """Removes throttles until it is cancelled: earlier commands that set some may still be on their way."""
    random = Random(world.seed)
    while True:
        images = [node.server._machine.image for node in world.controllers.values() if node.server is not None]
        if any(map(is_throttled, images)):
            unthrottle(world, random)
        await asyncio.sleep(_LOOK_S)


def is_throttled(image: MetadataImage) -> bool:
    """True if there are both a rate and replicas for which it counts."""
    found = {
        kind
        for kind, keys in ((CONFIG_RESOURCE_BROKER, _RATES), (CONFIG_RESOURCE_TOPIC, _REPLICAS))
        for (resource_type, _), settings in image.configs.items()
        if resource_type == kind and any(key in settings for key in keys)
    }
    return len(found) == 2
