"""Permissions that are taken away from clients and given back while they write and read.

The clients of a simulated cluster do not log in, but each has its own address, which rules of access can name. In a run
with an authorizer (`schedule.py`), everybody may do everything until a rule takes a right away.
"""

import asyncio
from random import Random
from typing import Final

from klamm.proto.access_control import (
    ANYTHING,
    EVERYBODY,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from simulator.administration import operate
from simulator.worlds.cluster import ClusterWorld

DENIALS: Final = AccessControlFilter(permission=Permission.DENY)
_TOPICS: Final = ("t", "t", "compacted")
_OPERATIONS: Final = (Operation.WRITE, Operation.READ)
_LOOK_S: Final = 0.25


def forbid(world: ClusterWorld, random: Random) -> None:
    """Takes the permission to write to a topic, or to read it, away from one client or from all."""
    topic, operation = random.choice(_TOPICS), random.choice(_OPERATIONS)
    hosts = [client.host for client in world.clients()]
    host = random.choice(hosts) if hosts and random.random() < 0.3 else ANYTHING
    # Without the first entry, a rule about one client would take all permissions away from all others.
    entries = [
        _entry(topic, ANYTHING, Operation.ALL, Permission.ALLOW),
        _entry(topic, host, operation, Permission.DENY),
    ]
    operate(world, f"forbid {operation.name} {topic} host={host}", lambda admin: admin.create_acls(entries))


def permit(world: ClusterWorld, _: Random) -> None:
    """Gives all permissions back."""
    operate(world, "permit", lambda admin: admin.delete_acls([DENIALS]))


async def keep_permitting(world: ClusterWorld) -> None:
    """Gives all permissions back until it is cancelled: earlier commands that revoke some may still be on their way."""
    while True:
        images = [node.server._machine.image for node in world.controllers.values() if node.server is not None]
        if any(DENIALS.matches(entry) for image in images for entry in image.access_rules.entries):
            permit(world, Random(0))
        await asyncio.sleep(_LOOK_S)


def _entry(topic: str, host: str, operation: Operation, permission: Permission) -> AccessControlEntry:
    return AccessControlEntry(ResourceType.TOPIC, PatternType.LITERAL, topic, EVERYBODY, host, operation, permission)
