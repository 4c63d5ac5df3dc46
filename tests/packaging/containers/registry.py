"""What a program does with the schema registry of a container."""

import httpx
from harness.waiting import WAIT_S, wait_for


def check_registry(url: str) -> None:
    """Waits for the registry, and then registers and reads a schema of each format."""
    wait_for(lambda: _answers(url))
    texts = {"AVRO": '"string"', "JSON": '{"type":"string"}', "PROTOBUF": 'syntax = "proto3"; message Order {}'}
    for subject, (schema_type, text) in zip(("orders-value", "orders-key", "order.proto"), texts.items(), strict=True):
        made = httpx.post(
            f"{url}/subjects/{subject}/versions", json={"schemaType": schema_type, "schema": text}, timeout=WAIT_S
        )
        assert made.is_success, made.text
        assert httpx.get(f"{url}/schemas/ids/{made.json()['id']}").json()["schemaType"] == schema_type


def _answers(url: str) -> bool:
    try:
        return httpx.get(f"{url}/subjects").is_success
    except httpx.TransportError:
        return False
