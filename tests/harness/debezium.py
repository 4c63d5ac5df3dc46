"""Real Debezium: one standalone worker of Kafka Connect, whose connectors copy a database's changes.

A PostgreSQL server needs `POSTGRES_SETTINGS`. contract/java/debezium/pom.xml lists the jars.
"""

import json
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import urlopen

from contract.kafka_tools import DEBEZIUM, JAVA, compiled, debezium_jars
from harness.waiting import wait_for
from klamm.deploy.machine.ports import PortReservation

POSTGRES_SETTINGS: Final = {"wal_level": "logical"}
JSON_CONVERTER: Final = "org.apache.kafka.connect.json.JsonConverter"
AVRO_CONVERTER: Final = "RegistryAvroConverter"
"""It has Apicurio's mapping of types and Confluent's framing, and needs the setting `schema.registry.url`."""
WAIT_SECONDS_MAX: Final = 240


def worker_command() -> list[str]:
    """Returns the command of a worker, without its files of settings.

    :raises NoKafkaToolsError: there is no JDK, or no jars and no Maven to bring them
    """
    class_path = compiled(DEBEZIUM / f"{AVRO_CONVERTER}.java", f"{debezium_jars()}/*")
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return [*JAVA, quiet, "-cp", class_path, "org.apache.kafka.connect.cli.ConnectStandalone"]


class Debezium:
    """A running worker. Each wait fails as soon as the worker or one of its connectors has failed."""

    def __init__(self, process: subprocess.Popen[bytes], port: int, log: Path, names: Sequence[str]) -> None:
        self._process = process
        self._address = f"http://127.0.0.1:{port}/connectors"
        self._log = log
        self._names = names

    def wait_for_snapshots(self) -> None:
        """Returns when every connector for PostgreSQL has sent the rows that the tables had at its start."""
        for name in self._names:
            self.wait_until(partial(self._has_sent_snapshot, name))

    def wait_for_lsn(self, lsn: int) -> None:
        """Returns when every connector has sent a change at or after this position in PostgreSQL's log."""
        for name in self._names:
            self.wait_until(partial(self._has_sent_lsn, name, lsn))

    def _has_sent_snapshot(self, name: str) -> bool:
        offset = self._source_offset(name)
        if "snapshot" in offset:
            return bool(offset["snapshot_completed"])
        return bool(offset)

    def _has_sent_lsn(self, name: str, lsn: int) -> bool:
        return bool(self._source_offset(name).get("lsn", 0) >= lsn)

    def _source_offset(self, name: str) -> dict[str, Any]:
        """Connect stores a record's source offset only when the brokers have acknowledged it and all before it."""
        stored = self._get(f"{name}/offsets")
        if stored is None or not stored["offsets"]:
            return {}
        return dict(stored["offsets"][0]["offset"])

    def _assert_not_failed(self, name: str) -> None:
        if status := self._get(f"{name}/status"):
            for part in (status["connector"], *status["tasks"]):
                assert part["state"] != "FAILED", part["trace"]

    def _get(self, path: str) -> Any:
        """Returns None while the worker or the connector is starting."""
        try:
            with urlopen(f"{self._address}/{path}", timeout=WAIT_SECONDS_MAX) as response:
                return json.load(response)
        except HTTPError as error:
            error.close()
        except OSError:
            pass  # it does not listen yet
        return None

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Returns when the condition holds."""

        def holds() -> bool:
            assert self._process.poll() is None, self._log.read_text(encoding="utf-8")[-3000:]
            for name in self._names:
                self._assert_not_failed(name)
            return condition()

        wait_for(holds, timeout_s=WAIT_SECONDS_MAX)


@contextmanager
def debezium(
    command: Sequence[str], kafka_servers: str, connectors: Sequence[Mapping[str, object]], folder: Path
) -> Iterator[Debezium]:
    """Runs a worker with these connectors. Its settings and its log, `worker.log`, are in `folder`.

    :param command: the result of `worker_command`
    """
    log = folder / "worker.log"
    names = [str(connector["name"]) for connector in connectors]
    with closing(PortReservation()) as reservation, log.open("ab") as output:
        worker = _worker_settings(kafka_servers, reservation.port, folder)
        files = [_write_properties(folder / "worker.properties", worker)]
        files += [_write_properties(folder / f"{connector['name']}.properties", connector) for connector in connectors]

        with subprocess.Popen([*command, *files], stdout=output, stderr=output) as process:
            try:
                yield Debezium(process, reservation.port, log, names)
            finally:
                process.kill()


def _worker_settings(kafka_servers: str, port: int, folder: Path) -> dict[str, object]:
    return {
        "bootstrap.servers": kafka_servers,
        "listeners": f"http://127.0.0.1:{port}",
        "key.converter": JSON_CONVERTER,
        "value.converter": JSON_CONVERTER,
        "offset.storage.file.filename": folder / "offsets",
        "offset.flush.interval.ms": 500,  # the waits look at the stored offsets
        "plugin.discovery": "service_load",  # does not search all jars
    }


def _write_properties(path: Path, settings: Mapping[str, object]) -> Path:
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()), encoding="utf-8")
    return path
