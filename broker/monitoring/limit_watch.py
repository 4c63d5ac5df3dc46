"""Reports the limits at which a broker will soon refuse new groups, transactional ids, sessions or connections.

Buffers are left out: they fill and drain in normal operation, and a client that meets their limits only waits.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from ...base.budget import Budget
from ...node.problems import Finding
from ...proto.problems_pb2 import ProblemKind

_NEARLY_FULL: Final = 0.8
_NEARLY_WHOLE_SHARE: Final = 0.9
"""Where one user may have only half of a limit, it is refused long before the limit is nearly full."""
_NAME_LENGTH_MAX: Final = 100


class _Limit(NamedTuple):
    what: str
    setting: str  # "": none changes it
    advice: str


_DELETE_GROUPS: Final = "Delete unused groups with `klamm groups delete --empty-for 30d`"
_REUSE_IDS: Final = "Make your programs reuse their transactional ids, lower transactional.id.expiration.ms"
_CLOSE_CLIENTS: Final = "Close clients that are no longer needed"
LIMITS: Final = {
    "groups": _Limit("groups", "group.coordinator.max.groups", _DELETE_GROUPS),
    "group_state": _Limit("the memory of groups and offsets", "group.coordinator.max.bytes", _DELETE_GROUPS),
    "group_members": _Limit("the memory of group members", "", _CLOSE_CLIENTS),
    "transactional_ids": _Limit("transactional ids", "transaction.coordinator.max.ids", _REUSE_IDS),
    "transaction_state": _Limit("the memory of transactions", "transaction.coordinator.max.bytes", _REUSE_IDS),
    "share_sessions": _Limit("sessions of queue workers", "group.share.max.share.sessions", _CLOSE_CLIENTS),
    "share_session_partitions": _Limit("partitions in sessions of queue workers", "", _CLOSE_CLIENTS),
    "share_partitions": _Limit("partitions that queues are reading", "", _CLOSE_CLIENTS),
    "kafka_connections": _Limit("connections of Kafka clients", "max.connections", _CLOSE_CLIENTS),
    "grpc_connections": _Limit("gRPC connections", "", _CLOSE_CLIENTS),
    "grpc_calls": _Limit("gRPC calls and streams", "", _CLOSE_CLIENTS),
    "grpc_fetch_partitions": _Limit("partitions that the SDK's consumers wait for", "", _CLOSE_CLIENTS),
}
"""By the name of the budget."""


def check_limits(budgets: Iterable[Budget[Any]]) -> Iterator[Finding]:
    """Finds the limits that are nearly reached."""
    for budget in budgets:
        if budget.name in LIMITS and (message := _message(budget)):
            yield Finding(ProblemKind.CLIENT_LIMIT_NEAR, message, detail=budget.name)


def _message(budget: Budget[Any]) -> str:
    """Returns the notice for a budget, or "" if it has room. It has no current figures, so that it rarely changes."""
    if 3 * budget.total < budget.configured_limit:  # no share is nearly used up, so spare the search for a user
        return ""
    user = budget.largest_user()
    held = budget.held_by(user)
    available = budget.available(user)
    is_nearly_full = budget.total >= _NEARLY_FULL * budget.configured_limit
    if not held or not (is_nearly_full or held >= _NEARLY_WHOLE_SHARE * (held + available)):
        return ""

    limit = LIMITS[budget.name]
    value = f"{limit.setting}={budget.configured_limit}" if limit.setting else f"{budget.configured_limit:,}"
    name = budget.name_of(user)[:_NAME_LENGTH_MAX]
    who = repr(name) if name else "A user who has not been active since this broker took over"
    outcome = "is being refused" if available <= 0 else "will be refused first"
    remedy = "raise that setting" if limit.setting else "add brokers"
    return (
        f"The broker is near its limit for {limit.what} ({value}). {who} holds the most, and {outcome}. "
        f"{limit.advice}, or {remedy}."
    )
