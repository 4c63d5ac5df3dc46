"""Refuses faults and filters that must be mistakes, with a message that says what to write instead."""

import math
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Final

from ...faults.api_errors import API_ERRORS
from ...faults.fault_rule import BUCKET, BUCKET_FAULTS, Action, FaultRule, RequestFilter, Selector
from ...faults.registry_apis import REGISTRY_APIS, status_of
from ...proto.errors import ErrorCode
from ..machine.layout import ClusterLayout

__tracebackhide__ = True  # pytest shows the line of the test, and none of these

_TIMED: Final = frozenset({"delay", "outage", "late", "throttle"})
_NEVER_AFTER_WORK: Final = frozenset({"lose_request", "outage", "late"})
_OF_REGISTRY: Final = (
    "error",
    "lose_request",
    "lose_response",
    "no_response",
    "delay",
    "outage",
    "late",
    "hold",
    "kill",
)
_MEMBERSHIP: Final = (
    "JoinGroup SyncGroup Heartbeat LeaveGroup ConsumerGroupHeartbeat ShareGroupHeartbeat StreamsGroupHeartbeat"
)
_RECORDS: Final = "Produce Fetch ListOffsets Metadata"
_NEVER_NAMED_BY: Final = {
    "topic": f"{_MEMBERSHIP} FindCoordinator InitProducerId AddOffsetsToTxn EndTxn ApiVersions".split(),
    "group": f"{_RECORDS} InitProducerId AddPartitionsToTxn EndTxn ApiVersions".split(),
    "transactional_id": f"{_MEMBERSHIP} Fetch ListOffsets Metadata OffsetCommit OffsetFetch ApiVersions".split(),
}
"""The common APIs whose requests lack a field that a selector can ask for."""


def check_rule(rule: FaultRule) -> None:
    """Checks a fault before it is added.

    :raises ValueError: the fault could never fire, or Kafka never does what it asks for
    """
    if rule.selector.api == BUCKET and rule.action.kind in BUCKET_FAULTS:
        check_selector(replace(rule.selector, api=None))
        _check_seconds(rule.action)
        return
    check_selector(rule.selector)
    action = rule.action
    if rule.selector.is_for_registry:
        _check_registry_action(action)
    if action.kind == "error" and not rule.selector.is_for_registry:
        _check_error(rule.selector.api, action.error)
    elif action.kind != "error" and (action.error is not None or action.whole_response):
        raise ValueError(f"{action.kind} gives no error, so it takes neither an error's name nor whole_response")
    if action.after_work and action.kind in _NEVER_AFTER_WORK:
        raise ValueError(f"{action.kind} happens before the work, so it cannot have after_work")
    if action.kind == "outage" and (rule.selector.times, rule.selector.rate) != (1, 1):
        raise ValueError("an outage hits all selected requests while it lasts, so it takes neither times nor rate")
    _check_seconds(action)


def check_filters(names: Iterable[str]) -> None:
    """Checks the names of the filters.

    :raises TypeError: requests cannot be selected by one of these
    """
    known = tuple(RequestFilter.__annotations__)
    for name in names:
        if name not in known:
            hint = _suggestion(name, known) or f"the filters are {', '.join(known)}"
            raise TypeError(f"requests cannot be selected by {name!r}; {hint}")


def check_selector(selector: Selector) -> None:
    """Checks that a request could match the selector.

    :raises ValueError: no request could match it
    """
    api = selector.api
    known = [*sorted(API_ERRORS), *REGISTRY_APIS]
    if api is not None and api not in known:
        hint = _suggestion(str(api), known) or f"the APIs are {', '.join(known)}"
        raise ValueError(f"there is no API {api!r}; {hint}")
    for name in ("topic", "group", "transactional_id", "subject", "client", "user"):
        if not isinstance(value := getattr(selector, name), str | None):
            raise ValueError(f"{name} must be a name, not {value!r}")
    for name, lowest in (("partition", 0), ("broker", 0), ("nth", 1), ("times", 1)):
        value = getattr(selector, name)
        if (value is not None or name == "nth") and (type(value) is not int or value < lowest):
            raise ValueError(f"{name} must be a whole number of at least {lowest}, not {value!r}")
    if not isinstance(selector.rate, int | float) or not 0 < selector.rate <= 1:
        raise ValueError(f"rate is the share of requests that are hit: above 0 and at most 1, not {selector.rate!r}")
    for name in (*_NEVER_NAMED_BY, "partition"):
        if getattr(selector, name) is not None and api in _NEVER_NAMED_BY.get(name, _NEVER_NAMED_BY["topic"]):
            raise ValueError(f"{api} requests name no {name.replace('_', ' ')}; select them by client instead")
    if selector.is_for_registry:
        _check_registry_selector(selector)


def check_broker(broker: int | None, layout: ClusterLayout) -> None:
    """Checks that the broker exists, if one is named.

    :raises ValueError: the cluster has no such broker
    """
    ids = [node.node_id for node in layout.brokers]
    if broker is not None and broker not in ids:
        raise ValueError(f"there is no broker {broker!r}; the brokers are {', '.join(map(str, ids))}")


def _check_registry_selector(selector: Selector) -> None:
    if selector.api in API_ERRORS:
        raise ValueError(f"{selector.api} requests name no subject; those that do are {', '.join(REGISTRY_APIS)}")
    for name in ("partition", "group", "transactional_id", "broker"):
        if getattr(selector, name) is not None:
            raise ValueError(f"requests to the schema registry have no {name}; select them by subject or topic instead")


def _check_registry_action(action: Action) -> None:
    if action.kind not in _OF_REGISTRY:
        raise ValueError(f"{action.kind} is for brokers; for the schema registry, use one of {', '.join(_OF_REGISTRY)}")
    if action.kind == "error" and status_of(str(action.error)) is None:
        raise ValueError(
            f"an error of the schema registry is an HTTP status from 400 to 599, or an error code such as 40901, not "
            f"{action.error!r}"
        )


def _check_error(api: str | None, error: str | None) -> None:
    if api is None:
        raise ValueError('an error needs an API, as in on("Produce"), because each API has its own errors')
    allowed = API_ERRORS[api]
    if error in allowed:
        return
    listed = f"the errors of {api} are {', '.join(allowed)}"
    if error in ErrorCode.__members__:
        raise ValueError(f"Kafka never gives {error} for {api}; {listed}")
    hint = _suggestion(str(error), allowed)
    raise ValueError(
        f"there is no error {error!r}; {hint} All {listed[4:]}" if hint else f"there is no error {error!r}; {listed}"
    )


def _check_seconds(action: Action) -> None:
    seconds = action.seconds
    if seconds is None and action.kind not in _TIMED:
        return
    if not isinstance(seconds, int | float) or not math.isfinite(seconds) or seconds < 0:
        raise ValueError(f"{action.kind} needs a time in seconds, such as 0.5, not {seconds!r}")


def _suggestion(wrong: str, names: Collection[str]) -> str:
    import difflib  # imported here, because it would slow down the start of every cluster

    for name in names:
        if sorted(_letters(name)) == sorted(_letters(wrong)):  # the same words in another order
            return f"did you mean {name!r}?"
    by_letters = {_letters(name): name for name in names}
    close = difflib.get_close_matches(_letters(wrong), by_letters, n=1, cutoff=0.6)
    return f"did you mean {by_letters[close[0]]!r}?" if close else ""


def _letters(name: str) -> str:
    return "".join(filter(str.isalpha, name)).lower()
