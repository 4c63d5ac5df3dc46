"""Client libraries: how to recognize them, and what their settings are called. Pure."""

import re
from enum import Enum, auto
from typing import Final

KIT_CLIENT_PREFIX: Final = "klamm-testing"
"""The ids of the test kit's own clients begin with this. They are never hit by faults, recorded or warned about."""
SDK_SOFTWARE: Final = "klamm"
"""Stands for the software of clients that use gRPC."""


class Library(Enum):
    """The libraries whose settings are known."""

    JAVA = auto()
    LIBRDKAFKA = auto()
    KAFKA_PYTHON = auto()
    AIOKAFKA = auto()
    SDK = auto()
    UNKNOWN = auto()


_BY_SOFTWARE: Final = {
    "rdkafka": Library.LIBRDKAFKA,
    "confluent-kafka-": Library.LIBRDKAFKA,
    "apache-kafka-java": Library.JAVA,
    "kafka-python": Library.KAFKA_PYTHON,
    "aiokafka": Library.AIOKAFKA,
    SDK_SOFTWARE: Library.SDK,
}
_DEFAULT_ID: Final = re.compile(r"|rdkafka|klamm|sarama|kgo|kafkajs|(kafka-python|aiokafka)-.*")
_NUMBERED_ID: Final = re.compile(r"((?:kafka-python-|aiokafka-)?producer)-\d+")

# Each setting in the spelling of Java, of librdkafka, and of the libraries that follow kafka-python.
_SETTINGS: Final = {
    "acks": ("acks=all", "acks=all", 'acks="all"'),
    "auto_create": (
        "allow.auto.create.topics=false",
        "allow.auto.create.topics=false",
        "allow_auto_create_topics=False",
    ),
    "earliest": ("auto.offset.reset=earliest", "auto.offset.reset=earliest", 'auto_offset_reset="earliest"'),
    "idempotence": ("enable.idempotence=true", "enable.idempotence=true", "enable_idempotence=True"),
    "manual_commit": ("enable.auto.commit=false", "enable.auto.commit=false", "enable_auto_commit=False"),
    "no_reset": ("auto.offset.reset=none", "auto.offset.reset=error", 'auto_offset_reset="none"'),
    "read_committed": (
        "isolation.level=read_committed",
        "isolation.level=read_committed",
        'isolation_level="read_committed"',
    ),
    "request_size": ("max.request.size", "message.max.bytes", "max_request_size"),
}
_SPELLING: Final = {Library.JAVA: 0, Library.LIBRDKAFKA: 1}
_BROKER_SETTING: Final = "auto.create.topics.enable=false on the brokers"
_PARTICULAR: Final = {
    Library.JAVA: {"murmur2": "no partitioner.class"},
    Library.KAFKA_PYTHON: {"newer_protocol": "Remove api_version from its settings, or upgrade kafka-python."},
    Library.LIBRDKAFKA: {
        "murmur2": "partitioner=murmur2_random",
        "results": "the error in every delivery report (on_delivery, dr_cb)",
        "newer_protocol": "Set api.version.request=true and remove broker.version.fallback, or upgrade librdkafka.",
    },
    Library.AIOKAFKA: {
        "auto_create": _BROKER_SETTING,
        "newer_protocol": "Remove api_version from its settings, or upgrade aiokafka.",
    },
    Library.UNKNOWN: {"murmur2": "murmur2, as Java's client does", "auto_create": _BROKER_SETTING},
}
_COMMON: Final = {
    "murmur2": "the default partitioner",
    "results": "the result of every send()",
    "newer_protocol": "Set the Kafka version that it assumes to 2.1 or later (Sarama: Config.Version; Telegraf: "
    'kafka_version="3.0.0"). If it has no such setting, upgrade or replace its library.',
}


def recognize(software: str, client_id: str) -> Library:
    """Returns the library that reports this name (KIP-511).

    One that gives no name may be known by its default client id.
    """
    for part, library in _BY_SOFTWARE.items():
        if part in software or (not software and library is not Library.SDK and client_id.startswith(part)):
            return library
    return Library.UNKNOWN


def divides_batches(library: Library) -> bool:
    """Returns True if the library divides a batch that is refused as too large, and sends its parts."""
    return library in (Library.JAVA, Library.SDK)


def is_default_client_id(client_id: str) -> bool:
    """Returns True if a library has chosen the id.

    Clients that have nothing to do with each other may then share it.
    """
    return _DEFAULT_ID.fullmatch(client_id) is not None


def without_serial_number(client_id: str) -> str:
    """Returns the id without the number that some libraries give to each producer of a process: "producer-*"."""
    numbered = _NUMBERED_ID.fullmatch(client_id)
    return client_id if numbered is None else f"{numbered[1]}-*"


def settings_of(library: Library) -> dict[str, str]:
    """Returns the settings that remedies name, as a user of this library writes them."""
    if library is Library.UNKNOWN:
        spelled = {name: f"{java} (in Python: {python})" for name, (java, _, python) in _SETTINGS.items()}
    else:
        spelled = {name: spellings[_SPELLING.get(library, 2)] for name, spellings in _SETTINGS.items()}
    return spelled | _COMMON | _PARTICULAR.get(library, {})
