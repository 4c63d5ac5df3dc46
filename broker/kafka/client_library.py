"""What a client's library does when its transaction took too long. Pure.

Its producer is not fenced: it may abort, ask for its next epoch (KIP-360), and go on. But libraries only do so after
certain errors, and they do not agree on any:

    library                     a record that came too late    any other request
    Kafka's Java client         INVALID_PRODUCER_EPOCH         INVALID_PRODUCER_ID_MAPPING
    librdkafka                  UNKNOWN_PRODUCER_ID            INVALID_PRODUCER_ID_MAPPING
    kafka-python, aiokafka      never: their users must make a new producer, and expect to hear that it was fenced

librdkafka does not ask for its next epoch after every such error, so its abort gets INVALID_PRODUCER_ID_MAPPING, too.
It then asks, and tells its user that the abort has succeeded.

Clients name their software in ApiVersions (KIP-511).
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Any

from .messages import get


class ClientLibrary(Enum):
    """As far as the table and OffsetFetch need them."""

    LIBRDKAFKA = auto()  # also in the clients of Confluent for Python, Go, .NET and JavaScript
    GIVES_UP = auto()  # kafka-python 3.0, and what is older than KIP-360, such as aiokafka 0.14
    OTHER = auto()


class BegunTransaction:
    """The transaction for which a connection has asked to add partitions since it last asked for a commit.

    If the first partitions are refused, the coordinator knows of no open transaction, and its answer to an abort would
    stop librdkafka for good. It must keep that answer for an abort that comes after a commit of the same transaction.
    """

    __slots__ = ("transactional_id",)

    def __init__(self) -> None:
        self.transactional_id: str | None = None


def library_of(request: Any, version: int) -> ClientLibrary:
    """The library that has sent this request of ApiVersions."""
    if version < 3:  # it gives no name, and is older than KIP-360
        return ClientLibrary.GIVES_UP
    name = get(request, "client_software_name", "")
    if name.startswith("confluent-kafka-") or "rdkafka" in name + get(request, "client_software_version", ""):
        return ClientLibrary.LIBRDKAFKA
    return ClientLibrary.GIVES_UP if name == "kafka-python" else ClientLibrary.OTHER
