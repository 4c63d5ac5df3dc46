"""The settings for metrics and health checks. They are the same for brokers and controllers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ...settings.node_config import Address, ConfigValues, NodeConfigKey, parse_address, parse_bool
from .dialect import DIALECTS, PROMETHEUS

_OFF: Final = "none"


def _parse_listener(text: str) -> Address | None:
    return None if text.lower() == _OFF else parse_address(text)


def _parse_dialect(text: str) -> str:
    if text not in DIALECTS:
        raise ValueError(f"must be {' or '.join(DIALECTS)}")
    return text


HTTP_LISTENER: NodeConfigKey[Address | None] = NodeConfigKey(
    "http.listener",
    _parse_listener,
    Address("127.0.0.1", 9404),
    "Where the node serves /metrics for Prometheus, /healthz and /readyz, as host:port. Whoever reaches it can read "
    "the names of topics and groups. `none` switches it off. See [monitoring.md](monitoring.md).",
)
DIALECT = NodeConfigKey(
    "metrics.dialect",
    _parse_dialect,
    PROMETHEUS,
    "Whose names the metrics have: `prometheus` for the dashboards of Strimzi and Grafana, `confluent` for those of "
    "Confluent.",
)
PER_PARTITION = NodeConfigKey(
    "metrics.per.partition.enable",
    parse_bool,
    True,
    "Whether there are metrics of single partitions and of groups. They are most of the data if there are thousands of "
    "partitions.",
)
MONITORING_KEYS: Final = (HTTP_LISTENER, DIALECT, PER_PARTITION)


@dataclass(frozen=True, slots=True)
class MonitoringConfig:
    """How a node can be watched."""

    listen: Address | None = None
    must_listen: bool = False  # False: the address is only a default, and the node also starts without it
    dialect: str = PROMETHEUS
    per_partition: bool = True

    @classmethod
    def from_values(cls, values: ConfigValues) -> MonitoringConfig:
        return cls(values[HTTP_LISTENER], values.is_given(HTTP_LISTENER), values[DIALECT], values[PER_PARTITION])
