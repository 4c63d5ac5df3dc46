"""`klamm set-aside`, over the real admin client and gRPC calls of a broker whose folder is on a fake disk."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_admin import connect_commands_to
from harness.grpc_service import Call, grpc_service
from harness.keyed_logs import run_in_line
from harness.klamm_command import klamm
from harness.log_builder import append, end, write
from harness.set_aside_folder import BATCH_BYTES, Folder
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder import set_aside as folders
from klamm.cli import set_aside as command_module
from klamm.cli.terminal import output
from klamm.client.admin import set_aside as admin_module
from klamm.client.admin.set_aside import AsyncSetAsideAdmin
from klamm.operations.set_aside import copy_to_topic, name_of
from klamm.proto.errors import KafkaError


class OneBroker(AsyncSetAsideAdmin):
    def __init__(self, folder: Folder) -> None:
        self._config: Any = SimpleNamespace(request_timeout_ms=1)
        self._service = grpc_service(replica_manager=SimpleNamespace(log_dirs=LogDirs([folder.manager])))

    def _client(self) -> Any:
        return self

    async def _call(self, name: str, request: Any, *_: Any, **__: Any) -> Any:
        return await getattr(self._service, name)(request, Call())


class Blocking:
    def __init__(self, admin: OneBroker) -> None:
        self._admin = admin

    def __getattr__(self, name: str) -> Any:
        return lambda *arguments: run_in_line(getattr(self._admin, name)(*arguments))

    def __enter__(self) -> Blocking:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """There is no connection."""

    def describe_topics(self, names: list[str]) -> list[Any]:
        return [SimpleNamespace(partitions=range(int(names[0])))]


@pytest.fixture
def folder(monkeypatch: pytest.MonkeyPatch) -> Folder:
    async def ask(admin: OneBroker, name: str, request: Any, *_: Any) -> dict[int, Any]:
        return {2: await admin._call(name, request)}

    found = Folder()
    monkeypatch.setattr(admin_module, "ask_every_broker", ask)
    monkeypatch.setattr(folders, "CHUNK_BYTES", 100)  # so that batches span responses
    connect_commands_to(Blocking(OneBroker(found)), monkeypatch)
    return found


def exported(*arguments: str) -> tuple[list[int], Any]:
    result = klamm("set-aside", "export", *arguments)
    return [json.loads(line)["offset"] for line in result.stdout.splitlines()], result


def test_list_export_and_drop(folder: Folder, monkeypatch: pytest.MonkeyPatch) -> None:
    assert klamm("set-aside", "list").output == "No records are set aside.\n"
    entry = folder.copy(10)
    name = f"2:{entry.id[:12]}"
    shown = klamm("set-aside", "list").output
    assert all(part in shown for part in (name, "topic-0", "10 to 19", "unclean election"))
    [listed] = json.loads(klamm("set-aside", "list", "topic", "--json").output)
    assert (listed["name"], listed["path"]) == (name, f"/data/{entry.name}")
    assert json.loads(klamm("set-aside", "list", "other", "--json").output) == []

    offsets, result = exported(name)
    assert (offsets, result.exit_code) == (list(range(10, 20)), 0)
    assert json.loads(result.stdout.splitlines()[0])["value"] == f"{10:020d}"

    refused = klamm("set-aside", "drop", name)
    assert (refused.exit_code, "--yes" in refused.output) == (1, True)
    for module in (command_module, output):
        monkeypatch.setattr(module, "is_interactive", lambda: True)
    assert klamm("set-aside", "drop", name, stdin=b"n\n").exit_code == 1
    assert folder.entries() == [entry]
    assert klamm("set-aside", "drop", name, stdin=b"y\n").exit_code == 0
    assert folder.entries() == []
    assert "klamm set-aside list" in klamm("set-aside", "drop", name, "--yes").output


@pytest.mark.parametrize("byte", [9, 11, 16, 70], ids=["a huge length", "the length", "the magic", "a record"])
def test_an_export_goes_on_after_damage_and_fails(folder: Folder, byte: int) -> None:
    entry = folder.copy(12)
    folder.disk.flip_bit(f"/data/{entry.name}/{12:020d}.log", 8 * (BATCH_BYTES + byte))
    offsets, result = exported(f"2:{entry.id}")
    assert (offsets, result.exit_code) == ([12, *range(14, 20)], 1)
    assert f"left out {BATCH_BYTES} bytes" in result.stderr


def test_only_committed_transactions_go_into_a_topic(folder: Folder) -> None:
    write(folder.log, 1)
    write(folder.log, 2)
    end(folder.log, 1, commits=False)
    end(folder.log, 2, commits=True)
    write(folder.log, 3)
    append(folder.log, b"plain")
    folder.copy(20)
    admin: Any = Blocking(OneBroker(folder))
    [entry] = admin.list_set_aside()
    assert exported(name_of(entry))[0] == [20, 21, 24, 25]
    offsets, result = exported(name_of(entry), "--committed")
    assert (offsets, "Left out 2 records" in result.stderr) == ([21, 25], True)

    sent: list[tuple[Any, ...]] = []

    def send(*record: Any) -> Any:
        sent.append(record)
        return SimpleNamespace(get=lambda: None)

    producer: Any = SimpleNamespace(send=send, flush=lambda: None)
    assert copy_to_topic(admin, producer, entry, "1").records == len(sent) == 2
    assert sent[-1] == ("1", b"plain", None, [], 0, 1_000)
    with pytest.raises(KafkaError, match="no partition 5"):
        copy_to_topic(admin, producer, entry._replace(partition=5), "3")
