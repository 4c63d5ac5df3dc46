"""Subscriptions to the metrics of clients (resource type 16, KIP-714): their keys, and how these are checked. Pure.

They are only stored, as by a Kafka without a plug-in that receives metrics: no client is asked for any.

The messages are part of what controllers decide, which must stay the same in later versions.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from .config_key import ConfigKey, number_key

SUBSCRIPTIONS_MAX: Final = 1_000
MATCH: Final = "match"
_LIST_LENGTH_MAX: Final = 10_000
_SELECTORS: Final = (
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
)


def match_patterns(text: str) -> list[str]:
    """The regular expressions in a value of `match`. :raises ValueError: it has another form"""
    pairs = [part.partition("=") for part in text.split(",")] if text.strip() else []
    if not all(selector.strip() in _SELECTORS and equals for selector, equals, _ in pairs):
        raise ValueError(f"must be a list of SELECTOR=PATTERN; the selectors are {', '.join(_SELECTORS)}")
    return [pattern.strip() for _, _, pattern in pairs]


def _match(text: str) -> str:
    match_patterns(text)
    return text


_DEFINITIONS: Final = (
    number_key("interval.ms", "int", 100, 300_000, "", "How often clients would send their metrics.", 3_600_000),
    ConfigKey(
        MATCH,
        "list",
        _match,
        "",
        "The clients that are meant, such as `client_id=shop-.*`. If it is empty, all are.",
        "",
        _LIST_LENGTH_MAX,
    ),
    ConfigKey(
        "metrics", "list", str, "", "The beginnings of the names of the metrics, or `*` for all.", "", _LIST_LENGTH_MAX
    ),
)

CLIENT_METRICS_KEYS: Final[Mapping[str, ConfigKey]] = {key.name: key for key in _DEFINITIONS}
