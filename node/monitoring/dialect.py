"""The names of metrics. Kafka's own metrics have none for Prometheus: they depend on the rules of the JMX exporter.

Strimzi's rules, the exporter's own example and Grafana's dashboards agree, and so nodes use their names everywhere.
Confluent's dashboards (jmx-monitoring-stacks) have other ones for the same metrics, which are untyped there.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from .metrics import Family, Kind

PROMETHEUS: Final = "prometheus"
CONFLUENT: Final = "confluent"
DIALECTS: Final = (PROMETHEUS, CONFLUENT)

_RATES: Final = re.compile(
    r"(kafka_server_brokertopicmetrics_\w+|kafka_server_replicamanager_isr\w+|kafka_network_requestmetrics_requests"
    r"|kafka_controller_controllerstats_\w+)_total"
)
_CONFLUENTS: Final = {
    "kafka_server_socket_server_metrics_connection_count": "kafka_server_socketservermetrics_connection_count",
    "kafka_network_socketserver_networkprocessoravgidle_percent": (
        "kafka_network_socketserver_networkprocessoravgidlepercent"
    ),
    "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent": (
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidlepercent_oneminuterate"
    ),
}


def translated(families: Iterable[Family], dialect: str) -> Iterator[Family]:
    """Yields the same metrics under the names of a dialect."""
    if dialect == PROMETHEUS:
        yield from families
        return
    for family in families:
        if rate := _RATES.fullmatch(family.name):
            yield family._replace(name=f"{rate[1]}persec", kind=Kind.UNTYPED)
        else:
            yield family._replace(name=_CONFLUENTS.get(family.name, family.name))
