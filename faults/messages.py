"""The messages between a broker and the control server: one JSON array a line, whose first element is the kind. Pure.

    broker to server                             server to broker
    hello   broker id, pid                       call  number, command, arguments
    seen    request                              hits  number of the question, faults
    ask     number, fault ids, request, after work
    reached fault id, request
    finding kind, client id, library, facts
    done    number of the call, result, error

A broker asks when a request matches a fault, because only the server can count for the whole cluster. It says `reached`
when the fault takes effect. Each fault in `hits` is a pair of its id and, for an outage, the time at which that ends.
Both ends come from one installation, so the format has no version.
"""

import json
from dataclasses import asdict, fields
from operator import attrgetter
from typing import Any, Final

from .fault_rule import Action, FaultRule, Selector
from .seen_request import SeenPartition, SeenRequest

SET_FAULTS: Final = "set_faults"
"""The command that replaces a broker's faults. It is the first message on each connection."""
RELEASE: Final = "release"
FLUSH: Final = "flush"
ADVANCES_FILE: Final = ".time-advances"
"""The file beside the server's socket in which brokers record how far a test has moved time."""
FINISH_CREATIONS: Final = "finish_creations"
"""Waits for the topics that are being created on first use."""
CLOSED_CONNECTIONS: Final = "closed_connections"

_REQUEST_FIELDS: Final = tuple(field.name for field in fields(SeenRequest))
_PARTITION_FIELDS: Final = tuple(field.name for field in fields(SeenPartition))
_VALUES: Final = {SeenRequest: attrgetter(*_REQUEST_FIELDS), SeenPartition: attrgetter(*_PARTITION_FIELDS)}


def _plain(value: Any) -> Any:
    """Converts a value for JSON. Requests are frequent, so they are encoded without the names of their fields."""
    values = _VALUES.get(type(value))
    return asdict(value) if values is None else values(value)


_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), default=_plain, check_circular=False)


def encode(*message: Any) -> bytes:
    """Encodes a message as one line. It may contain requests and rules, which `request_of` and `rule_of` restore."""
    return _ENCODER.encode(message).encode() + b"\n"


def id_prefix(broker_id: int, pid: int) -> str:
    """Returns the prefix of the request ids for one run of a broker."""
    return f"{broker_id}.{pid}."


def request_of(values: list[Any]) -> SeenRequest:
    """Restores a request from its place in a decoded message."""
    given = dict(zip(_REQUEST_FIELDS, values, strict=True))
    given["partitions"] = tuple(map(_partition_of, given["partitions"]))
    return SeenRequest(**given)


def _partition_of(values: list[Any]) -> SeenPartition:
    given = dict(zip(_PARTITION_FIELDS, values, strict=True))
    given["record_hashes"] = tuple(given["record_hashes"])
    given["key_hashes"] = tuple(given["key_hashes"])
    given["acknowledged"] = tuple(map(tuple, given["acknowledged"]))
    return SeenPartition(**given)


def rule_of(values: dict[str, Any]) -> FaultRule:
    """Restores a rule from its place in a decoded message."""
    return FaultRule(Selector(**values["selector"]), Action(**values["action"]))
