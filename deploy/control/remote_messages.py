"""The messages between the control process of `klamm up --testing` and the programs that call it.

Each connection has one call, `[method, arguments, options]`, and one response, `[result, error]`, each a line of JSON.
Both ends come from one installation, so the format has no version.
"""

import json
from dataclasses import fields
from typing import Any, Final

from ...faults.fault_rule import Action, FaultRule, Selector
from ...faults.seen_request import SeenPartition, SeenRequest
from ..machine.errors import ClusterStateError, NodeStateError, WaitTimeoutError
from .fault_table import FaultStatus

ERRORS: Final = {kind.__name__: kind for kind in (ValueError, NodeStateError, ClusterStateError, WaitTimeoutError)}
"""The errors that keep their type on the way to the caller."""
_VALUES: Final = {
    kind.__name__: kind for kind in (Action, FaultRule, FaultStatus, SeenPartition, SeenRequest, Selector)
}
_KIND: Final = "$kind"


def encode(*message: Any) -> bytes:
    """Encodes a message as one line. Besides JSON values, it may contain faults and requests."""
    return json.dumps(message, separators=(",", ":"), default=_plain).encode() + b"\n"


def decode(line: bytes) -> Any:
    """Decodes one line.

    :raises ValueError: the line is not a complete message
    """
    return json.loads(line, object_hook=_restored)


def _plain(value: Any) -> dict[str, Any]:
    """Converts a value for JSON. Fields with their default value are left out, because most fields of a request have
    it.
    """
    given = ((field.name, getattr(value, field.name), field.default) for field in fields(value))
    return {_KIND: type(value).__name__} | {name: held for name, held, default in given if held != default}


def _restored(plain: dict[str, Any]) -> Any:
    if _KIND not in plain:
        return plain
    kind = _VALUES[plain.pop(_KIND)]
    return kind(**{name: _frozen(value) for name, value in plain.items()})


def _frozen(value: Any) -> Any:
    return tuple(map(_frozen, value)) if isinstance(value, list) else value
