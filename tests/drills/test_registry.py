"""The schema registry dies, loses its topic or fills up."""

import json

import httpx
from drills.drill import Drill
from harness.waiting import WAIT_S


def register(drill: Drill, name: str) -> int:
    """Registers a schema of a few kilobytes, and returns the status of the response."""
    schema = {"type": "record", "name": name, "doc": "x" * 2_000, "fields": []}
    url = f"{drill.cluster.registry_url}/subjects/{name}-value/versions"
    return httpx.post(url, json={"schema": json.dumps(schema)}, timeout=WAIT_S).status_code


def test_the_registry_is_down() -> None:
    with Drill(registry=True) as drill:
        drill.cluster.kill("registry-1")
        drill.expect_alert("SchemaRegistryDown", "warning", status="the registry at", page="the registry at")


def test_the_registry_loses_its_topic() -> None:
    with Drill(registry=True) as drill:
        drill.admin.delete_topics(["_schemas"])
        drill.expect_alert("SchemaRegistryNotReady", "critical", status="the registry at", page="the registry at")


def test_the_registry_can_read_but_not_write() -> None:
    with Drill(registry=True) as drill:
        drill.kit.topic("_schemas", settings={"max.message.bytes": 1_000})
        for _ in range(3):
            assert register(drill, "Order") >= 500
            drill.prometheus.scrape(minutes=4)
        drill.expect_alert(
            "SchemaRegistryErrors", "warning", status="failed to serve", page="the registry at", is_healthy=True
        )


def test_the_registry_fills_up() -> None:
    drill = Drill(registry=True)
    drill.edit_file("registry-1", {"max.stored.bytes": 50_000, "max.stored.bytes.per.user": 50_000})
    with drill:
        assert any(register(drill, f"Order{number}") != 200 for number in range(100))
        drill.expect_alert(
            "SchemaRegistryNearlyFull", "warning", status="max.stored.bytes", page="max.stored.bytes", is_healthy=True
        )
