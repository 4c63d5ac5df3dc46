"""Quotas as people write and read them: "user shop", `producer_byte_rate=10MB`.

Which limits an entity may have, and which values, is for the controllers to say.
"""

import math
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from ..base.units import plain_value, readable_value
from ..proto.errors import KafkaConfigurationError

if TYPE_CHECKING:
    from ..client.admin.security import ClientQuota

Entity = Mapping[str, str | None]
"""Whom a quota is for, as in `ClientQuota.entity`."""

_ENTITY_WORDS: Final = {"user": "user", "client-id": "client id", "ip": "address"}
_BYTE_RATE: Final = "_byte_rate"
_LIMIT_MAX: Final = 10**15
"""Limits are sent as floats, which cannot hold every whole number from 2**53 on."""


def entity_text(entity: Entity) -> str:
    """Returns "user shop", "the default user" or "user shop with client id web"."""
    parts = ((word, entity[kind]) for kind, word in _ENTITY_WORDS.items() if kind in entity)
    return " with ".join(f"the default {word}" if name is None else f"{word} {name}" for word, name in parts)


def matching_quotas(quotas: Iterable[ClientQuota], parts: Entity) -> list[ClientQuota]:
    """Returns the quotas whose entity has all these parts, and perhaps another one, in the order of their names."""
    matching = (quota for quota in quotas if parts.items() <= quota.entity.items())
    return sorted(matching, key=lambda quota: entity_text(quota.entity))


def parse_limit(key: str, text: str) -> float:
    """Reads the value of a limit. Rates of bytes may have a unit, such as 10MB or 512KiB/s.

    :raises KafkaConfigurationError: it has another form
    """
    try:
        limit = float(plain_value(key, text))
    except ValueError:
        limit = math.nan
    if not 0 < limit <= _LIMIT_MAX:
        form = "bytes per second, such as 10MB" if key.endswith(_BYTE_RATE) else "a number, such as 50"
        raise KafkaConfigurationError(f"{key}={text}: the value must be {form}, above 0 and at most {_LIMIT_MAX:.0e}")
    return limit


def limit_text(key: str, limit: float) -> str:
    """Returns "10 MB/s" for a rate of bytes, and the plain number for other limits. It is never rounded."""
    number = repr(limit).removesuffix(".0")
    return readable_value(key, number) or (f"{number} B/s" if key.endswith(_BYTE_RATE) else number)


def quota_rows(quotas: Iterable[ClientQuota]) -> list[tuple[str, str, str]]:
    """Returns a row for each limit: whom it is for, its name, and its value."""
    return [
        (entity_text(quota.entity), key, limit_text(key, limit))
        for quota in quotas
        for key, limit in sorted(quota.limits.items())
        if limit is not None
    ]
