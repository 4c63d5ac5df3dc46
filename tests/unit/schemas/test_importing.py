"""Copies one registry into another. Both run in this process."""

import itertools
from collections.abc import Iterator

import pytest
from harness.registry_api import RegistryApi, record
from klamm.schemas.export import export_registry
from klamm.schemas.importing import copy_registry, import_registry
from klamm.schemas.registry_client import RegistryClient, RegistryError, RegistrySettings

pytestmark = pytest.mark.job("schemas")

V1, V2 = record(id="int"), record(id="int", note=("string", ""))
TO_ADDRESS = [{"name": "Address", "subject": "address", "version": 1}]


class Client(RegistryClient):
    """Counts its requests, and fails once it has made `writes_max` writes."""

    def __init__(self, api: RegistryApi) -> None:
        super().__init__(RegistrySettings(url="http://registry"))
        self.api, self.reads, self.writes, self.writes_max = api, 0, 0, -1

    def _exchange(self, url: str, method: str, path: str, content: bytes | None) -> tuple[int, str, bytes]:
        if method == "GET":
            self.reads += 1
        elif self.writes == self.writes_max:
            raise ConnectionResetError
        else:
            self.writes += 1
        response = self.api.send(f"{method} {path}", content=content, headers={"content-type": "application/json"})
        return response.status_code, "", response.content


@pytest.fixture
def source() -> Iterator[Client]:
    with RegistryApi() as api:
        api.register("a", V1, metadata={"properties": {"owner": "x"}})
        api("PUT /config/a", compatibility="FULL")
        api("PUT /mode/a", mode="READONLY")
        api.register(":.x:address", record("Address", zip="string"))
        api.register(":.x:user", record("User", home="Address"), references=TO_ADDRESS)
        api.register("gone", V2)
        for subject in (":.x:user", ":.x:address", "gone", "gone?permanent=true"):
            api(f"DELETE /subjects/{subject}")
        api("PUT /config", compatibility="FORWARD")
        yield Client(api)


@pytest.fixture
def target() -> Iterator[Client]:
    with RegistryApi() as api:
        yield Client(api)


def test_a_copy_has_everything_and_keeps_the_global_mode(source: Client, target: Client) -> None:
    target.api("PUT /mode", mode="READWRITE")
    source.api("PUT /mode", mode="READONLY")
    planned = copy_registry(source, target, dry_run=True)
    assert len(planned.added) == 3 and target.writes == 0
    assert copy_registry(source, target) == planned
    source.api("DELETE /mode")
    assert export_registry(target) == export_registry(source)
    writes, again = target.writes, copy_registry(source, target)
    assert (again.added, again.changed, again.present, target.writes, source.writes) == ([], [], 3, writes, 0)
    assert target.api.register("new", record()) == (3, 1)


def test_a_copy_can_be_repeated_after_a_crash_at_any_write(source: Client) -> None:
    expected = export_registry(source)
    for writes_max in itertools.count():
        with RegistryApi() as api:
            target = Client(api)
            target.writes_max = writes_max
            try:
                copy_registry(source, target)
                break
            except RegistryError:
                target.writes_max = -1
            assert not copy_registry(source, target).conflicts
            assert export_registry(target) == expected, writes_max
    assert writes_max > 10


def test_later_calls_are_cheap_find_new_ids_at_once_and_other_changes_soon(source: Client, target: Client) -> None:
    for number in range(30):
        source.api.register(f"s{number}", V1)
    result, first = copy_registry(source, target), source.reads
    source.api.register("s9", record(id="int", other=("int", 0)))
    source.api("DELETE /subjects/s8")
    source.api("DELETE /mode/a")
    source.api("DELETE /config/a")
    result = copy_registry(source, target, since=result)
    assert result.added == ["version 2 of s9"] and source.reads - first < first / 2
    for _ in range(3):
        result = copy_registry(source, target, since=result)
    assert export_registry(target) == export_registry(source)
    source.api("DELETE /subjects/s7")
    source.api("DELETE /subjects/s7?permanent=true")
    assert "version 1 of s7" in copy_registry(source, target, since=result).notes[0]
    assert target.api("GET /subjects/s7/versions") == [1]


def test_a_conflict_stops_only_its_subject_and_the_referrers(source: Client, target: Client) -> None:
    target.api.register(":.x:address", V1)
    before = export_registry(target)
    with pytest.raises(RegistryError, match="nothing was imported"):
        import_registry(target, export_registry(source))
    assert export_registry(target) == before
    result = copy_registry(source, target)
    assert result.added == ["version 1 of a"] and ":.x:user" in result.conflicts[-1]
    assert target.api("GET /subjects?deleted=true") == [":.x:address", "a"]
    assert target.api.refusal("GET /mode/:.x:user") == 40409


def test_an_id_that_was_only_used_up_can_still_come(source: Client, target: Client) -> None:
    """The source's highest id may belong to a schema that it is registering just now."""
    copy_registry(source, target)
    source.api("PUT /mode/late", mode="IMPORT")
    source.api.register("late", V2, id=2)
    assert copy_registry(source, target).added == ["version 1 of late"]
    assert target.api.refusal("GET /mode/late") == 40409


def test_an_import_keeps_the_targets_settings_and_names_refused_ones(source: Client, target: Client) -> None:
    target.api("PUT /config/a", compatibility="NONE")
    export = export_registry(source)
    export.configs[":.x:user"] = {"validateFields": True, "compatibilityLevel": "FULL"}
    result = import_registry(target, export)
    assert [target.api(f"GET /config/{each}")["compatibilityLevel"] for each in ("a", ":.x:user")] == ["NONE", "FULL"]
    assert "for a." in result.notes[0] and len(result.conflicts) == 1 and "validateFields" in result.conflicts[0]
