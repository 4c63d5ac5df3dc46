"""Klamm's encoder writes the same bytes as kio's, and `make` builds the same messages as kio's classes."""

from __future__ import annotations

from random import Random

import pytest
from harness.kafka_client import encode
from harness.kafka_handlers import versions_of
from harness.kafka_messages import message_of
from klamm.broker.kafka.messages import class_name, encoded, make, response_schema
from klamm.broker.kafka.table import APIS
from klamm.proto.errors import ErrorCode


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", [api.name for api in APIS.values()])
def test_every_response_has_the_bytes_that_kio_writes(name: str) -> None:
    for version in versions_of(name):
        kind = getattr(response_schema(name, version), class_name(name, "Response"))
        random = Random(version)
        for _ in range(8):
            response = message_of(kind, random)
            assert encoded(response) == encode(response), version


def test_make_fills_in_defaults_and_ignores_fields_of_other_versions() -> None:
    kind = response_schema("list_offsets", 1).ListOffsetsPartitionResponse
    made = make(kind, partition_index=3, error_code=ErrorCode.NONE, leader_epoch=7)
    assert made == kind(partition_index=3, error_code=ErrorCode.NONE)


def test_make_refuses_to_leave_out_a_field_without_a_default() -> None:
    with pytest.raises(TypeError, match="error_code"):
        make(response_schema("list_offsets", 1).ListOffsetsPartitionResponse, partition_index=3)
