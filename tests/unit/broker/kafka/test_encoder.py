"""Klamm's encoder writes the same bytes as kio's."""

from random import Random

import pytest
from harness.kafka_client import encode
from harness.kafka_handlers import versions_of
from harness.kafka_messages import message_of, parts_of, with_arrays_of
from klamm.broker.kafka.decoder import LONG_ARRAY
from klamm.broker.kafka.encoder import entity_encoder
from klamm.broker.kafka.messages import response_class
from klamm.broker.kafka.table import APIS


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", [api.name for api in APIS.values()])
def test_every_response_has_the_bytes_that_kio_writes(name: str) -> None:
    for version in versions_of(name):
        kind = response_class(name, version)
        random = Random(version)
        for _ in range(8):
            response = message_of(kind, random)
            assert entity_encoder(kind)(response) == encode(response), version
        for part in parts_of(kind):
            for length in (LONG_ARRAY - 1, LONG_ARRAY, 3 * LONG_ARRAY):
                structure = with_arrays_of(length, part, random)
                assert entity_encoder(part)(structure) == encode(structure), (version, part, length)
