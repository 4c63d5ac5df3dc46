"""Libraries are told apart by the names that they give in ApiVersions."""

from types import SimpleNamespace

import pytest
from klamm.broker.kafka.client_library import ClientLibrary, library_of


@pytest.mark.parametrize(
    ("name", "version", "library"),
    [
        ("librdkafka", "2.15.0", ClientLibrary.LIBRDKAFKA),
        ("confluent-kafka-python", "2.16.2-rdkafka-2.16.2", ClientLibrary.LIBRDKAFKA),
        ("confluent-kafka-go", "2.15.0", ClientLibrary.LIBRDKAFKA),
        ("confluent-kafka-dotnet", "2.15.0", ClientLibrary.LIBRDKAFKA),
        ("kafka-python", "3.0.13", ClientLibrary.OTHER),
        ("apache-kafka-java", "4.3.1", ClientLibrary.OTHER),
    ],
)
def test_a_library_is_known_by_its_name(name: str, version: str, library: ClientLibrary) -> None:
    assert library_of(SimpleNamespace(client_software_name=name, client_software_version=version)) is library
