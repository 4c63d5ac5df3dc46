"""The typed class of a message stands for all its versions."""

import importlib
from dataclasses import fields, is_dataclass
from typing import Any, get_args, get_type_hints

import pytest
from harness.kafka_client import encode
from harness.kafka_handlers import over_the_wire, request_of, versions_of
from klamm.broker.kafka.messages import (
    TYPED_APIS,
    class_name,
    encoded,
    request_reader,
    request_schema,
    response_schema,
    typed_request_name,
)
from klamm.broker.kafka.typed.heartbeat import HeartbeatRequest
from klamm.broker.kafka.typed.list_offsets import ListOffsetsPartitionResponse
from klamm.proto.errors import ErrorCode


def parts_of(module: Any) -> dict[str, Any]:
    return {name: kind for name, kind in vars(module).items() if is_dataclass(kind)}


@pytest.mark.parametrize(("version", "instance_id"), [(2, None), (3, "pod-1")])
def test_a_field_that_a_version_of_a_request_lacks_has_its_default(version: int, instance_id: str | None) -> None:
    sent = encode(request_of("heartbeat", version, group_id="g", group_instance_id="pod-1"))
    request, _ = request_reader("heartbeat", version)(sent)
    assert isinstance(request, HeartbeatRequest)
    assert (request.group_id, request.group_instance_id) == ("g", instance_id)


def test_a_response_is_encoded_without_the_fields_that_its_version_lacks() -> None:
    part = ListOffsetsPartitionResponse(partition_index=3, error_code=ErrorCode.NONE, leader_epoch=7)
    old = response_schema("list_offsets", 1).ListOffsetsPartitionResponse
    new = response_schema("list_offsets", 4).ListOffsetsPartitionResponse
    assert over_the_wire(encoded(part, 1), old) == old(partition_index=3, error_code=ErrorCode.NONE)
    assert over_the_wire(encoded(part, 4), new).leader_epoch == 7


def test_a_response_needs_each_field_that_has_no_default() -> None:
    with pytest.raises(TypeError, match="error_code"):
        ListOffsetsPartitionResponse(partition_index=3)


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", TYPED_APIS)
def test_every_version_fits_the_typed_classes(name: str) -> None:
    typed = importlib.import_module(f"klamm.broker.kafka.typed.{name}")
    for version in versions_of(name):
        for part_name, kind in parts_of(request_schema(name, version)).items():
            declared = getattr(typed, typed_request_name(part_name)).__annotations__
            assert [field for field in declared if not hasattr(kind, field)] == [], (version, part_name)
        for part_name, kind in parts_of(response_schema(name, version)).items():
            if part_name != "ResponseHeader":
                declared = getattr(typed, part_name).__annotations__
                assert [field.name for field in fields(kind) if field.name not in declared] == [], (version, part_name)


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", TYPED_APIS)
def test_a_handler_declares_the_messages_of_its_api(name: str) -> None:
    handler = importlib.import_module(f"klamm.broker.kafka.handlers.{name}")
    hints = get_type_hints(handler.handle)
    typed = importlib.import_module(f"klamm.broker.kafka.typed.{name}")
    assert hints["request"] is getattr(typed, class_name(name, "Request"))
    response = hints["return"]
    assert response is getattr(typed, class_name(name, "Response")) or bytes in (response, *get_args(response))
