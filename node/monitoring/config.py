"""The settings for metrics and health checks. They are the same for brokers and controllers."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...cluster.config_key import parse_bool
from ..security.authorization import Authorization
from ..settings.node_config import Address, ConfigValues, parse_address, parse_text
from ..settings.setting import build, key_of, setting, view
from .dialect import DIALECTS, PROMETHEUS
from .metrics_access import MetricsAccess

_OFF: Final = "none"
_DEFAULT_LISTENER: Final[Address | None] = Address("127.0.0.1", 9404)


def _parse_listener(text: str) -> Address | None:
    return None if text.lower() == _OFF else parse_address(text)


def _parse_dialect(text: str) -> str:
    if text not in DIALECTS:
        raise ValueError(f"must be {' or '.join(DIALECTS)}")
    return text


@dataclass(frozen=True, slots=True)
class MonitoringConfig:
    """Where a node serves metrics and health checks, and which metrics it has."""

    listen: Address | None = setting(
        "http.listener",
        _DEFAULT_LISTENER,
        _parse_listener,
        "Where the node serves /metrics for Prometheus, /healthz and /readyz, as host:port. `none` switches it off. "
        "See [operations/monitoring.md](../operations/monitoring.md).",
    )
    must_listen: bool = False  # False: the address is only a default, and the node also starts without it
    token_file: str | None = setting(
        "metrics.token.file",
        None,
        parse_text,
        "A file with the bearer token that a request for /metrics must have. A node that checks ACLs serves its "
        "metrics only with a token, because they name all topics and groups. The file is read for each request.",
    )
    has_authorizer: bool = False
    dialect: str = setting(
        "metrics.dialect",
        PROMETHEUS,
        _parse_dialect,
        "Whose names the metrics have: `prometheus` for the dashboards of Strimzi and Grafana, `confluent` for those "
        "of Confluent.",
    )
    per_partition: bool = setting(
        "metrics.per.partition.enable",
        True,
        parse_bool,
        "Whether there are metrics of single partitions and of groups. They are most of the data if there are "
        "thousands of partitions.",
    )

    @classmethod
    def from_values(cls, values: ConfigValues) -> MonitoringConfig:
        """Reads these settings of a file."""
        has_authorizer = view(Authorization, values).enabled
        return build(cls, values, must_listen=values.is_given(HTTP_LISTENER), has_authorizer=has_authorizer)

    @property
    def access(self) -> MetricsAccess:
        """Who may read the metrics."""
        return MetricsAccess(self.has_authorizer, None if self.token_file is None else Path(self.token_file))


HTTP_LISTENER: Final = key_of(MonitoringConfig, "listen")
