"""Which ACLs of the cluster apply to a subject (docs/operations/registry.md has the table), and a short-lived cache of
the answers.

`T-key`, `T-value` and `T-<record name>` follow the topic T. Record names have no hyphen, so T ends at the last one. All
other subjects, such as record names and imported files, are shared: serializers use them for any topic. So every
producer may create one, and every producer and consumer may read it. To change one takes the permission on a topic with
its name, which need not exist.
"""

import logging
import re
import time
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from cachetools import TLRUCache

from ..node.process.bounded_log import BoundedLog
from ..proto.access_control import CLUSTER_NAME, Operation, ResourceType
from ..proto.errors import KafkaError
from ..proto.identifiers import MAX_TOPIC_NAME_LENGTH
from .access import CALLER, Action
from .brokers import Brokers, Caller, RequiredPermission
from .errors import Code, RegistryError
from .logins import REFUSAL_S_MAX
from .subjects import split

logger = logging.getLogger(__name__)

_DECISIONS_MAX: Final = 100_000
_OF_TOPIC: Final = re.compile(rf"([a-zA-Z0-9._-]{{1,{MAX_TOPIC_NAME_LENGTH}}})-.+")
_FILE_ENDINGS: Final = (".proto", ".avsc", ".json")  # `common-types.proto` is an import, and not of the topic `common`
_NOT_IN_TOPIC: Final = re.compile(r"[^a-zA-Z0-9._-]")
_OPERATIONS: Final = {
    Action.READ: (Operation.READ, Operation.WRITE),  # producers look their schemas up
    Action.WRITE: (Operation.WRITE,),
    Action.EVOLVE: (Operation.WRITE,),
    Action.DELETE: (Operation.DELETE,),
    Action.CONFIGURE: (Operation.ALTER_CONFIGS,),
}


def permissions_for(action: Action, subject: str | None) -> tuple[RequiredPermission, ...]:
    """Returns permissions of which the caller needs one. None stands for the registry, or a whole context. Pure."""
    if subject is None:
        needed = Operation.DESCRIBE_CONFIGS if action is Action.READ else Operation.ALTER_CONFIGS
        return (RequiredPermission(needed, ResourceType.CLUSTER, CLUSTER_NAME),)
    name = split(subject)[1]
    topic: str | None
    if not name.endswith(_FILE_ENDINGS) and (of_topic := _OF_TOPIC.fullmatch(name)):
        topic = of_topic[1]
    elif action in (Action.READ, Action.WRITE):
        topic = None
    else:
        topic = _NOT_IN_TOPIC.sub("_", name[:MAX_TOPIC_NAME_LENGTH])
    return tuple(RequiredPermission(operation, ResourceType.TOPIC, topic) for operation in _OPERATIONS[action])


class ClusterAccess:
    """The `Access` of a registry that applies the cluster's ACLs."""

    def __init__(self, brokers: Brokers, cache_s: float, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._brokers = brokers
        self._cache_s = cache_s
        self._now_s = monotonic_s
        # Whether the caller holds the permission, and when the entry expires.
        self._decisions = TLRUCache[tuple[Caller, RequiredPermission], tuple[bool, float]](
            _DECISIONS_MAX, lambda _, v, __: v[1], monotonic_s
        )
        self._log = BoundedLog(logger)

    async def allowed(
        self, scope: Mapping[str, Any], action: Action, subjects: Collection[str | None]
    ) -> Collection[str | None]:
        """Returns the subjects on which the caller may perform the action. See `Access.allowed`."""
        caller: Caller | None = scope[CALLER]
        if caller is None:
            return subjects
        needed = {subject: permissions_for(action, subject) for subject in subjects}
        held = await self._held(caller, needed.values())
        return {subject for subject, permissions in needed.items() if not held.isdisjoint(permissions)}

    async def _held(
        self, caller: Caller, choices: Collection[tuple[RequiredPermission, ...]]
    ) -> set[RequiredPermission]:
        """Permissions that the caller has. Brokers are asked only about choices of which none is known to be held."""
        now_s = self._now_s()
        known = {
            permission: self._decisions.get((caller, permission), (None,))[0]
            for permissions in choices
            for permission in permissions
        }
        open_choices = (permissions for permissions in choices if not any(map(known.get, permissions)))
        asked = list(
            {permission for permissions in open_choices for permission in permissions if known[permission] is None}
        )
        try:
            answers = await self._brokers.allowed(caller, asked)
        except KafkaError as error:
            self._log.warning("registry_permissions_not_checked error=%s", error)
            raise RegistryError(Code.UNAVAILABLE, "The cluster cannot check the permissions now; try again") from None
        for permission, is_held in zip(asked, answers, strict=True):
            known[permission] = is_held
            lifetime_s = self._cache_s if is_held else min(self._cache_s, REFUSAL_S_MAX)
            self._decisions[caller, permission] = is_held, now_s + lifetime_s
        return {permission for permission, is_held in known.items() if is_held}
