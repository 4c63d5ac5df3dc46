"""Kills sinks at every step, and lets them race. Then DuckDB and polars must find every record exactly once.

One topic is appended and one is compacted. Their schema changes twice, and they have bad records, tombstones and
aborted transactions. The store `folder` has SQLite's catalog. The store `s3` is Garage with Iceberg's REST catalog,
behind a proxy that loses, repeats and delays commits; it needs micromamba, Java and Maven.
"""

import argparse
import io
import itertools
import logging
import multiprocessing
import os
import pkgutil
import random
import re
import shutil
import signal
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from json import dumps, loads
from pathlib import Path
from typing import Any, Final

import fastavro
from harness.iceberg import lossy_proxy, read_twice, rest_catalog, s3_properties
from harness.s3_servers import running
from harness.waiting import wait_for
from klamm.client import Admin, Consumer, NewTopic, Producer
from klamm.client.reading import partitions_of
from klamm.deploy.local import LocalCluster
from klamm.schemas.registry_client import RegistryClient, RegistrySettings
from klamm.tables import sink
from klamm.tables.iceberg import upkeep
from klamm.tables.iceberg.catalog import FolderCatalog
from klamm.tables.iceberg.table import SinkTable
from pyiceberg.catalog import load_catalog

_CODE: Final = "klamm.tables.iceberg"
STEPS: Final = {
    "the table is created": f"{_CODE}.table:SinkTable._open",
    "data files are written": f"{_CODE}.change:Change.write",
    "manifests are written": f"{_CODE}.change:Change.snapshot",
    "a metadata file is written": "_write_metadata",
    "the catalog has committed": "commit_table",
    "a commit is complete": f"{_CODE}.table:SinkTable._commit",
    "rows are decoded": f"{_CODE}.rows:RowMaker.rows_of",
    "deleted rows are looked up": f"{_CODE}.change:Change.deleted_positions",
    "a compaction is over": f"{_CODE}.upkeep:Upkeep._compact",
    "snapshots are expired": f"{_CODE}.upkeep:Upkeep._files_of",
    "a file is deleted": "pyiceberg.io.pyarrow:PyArrowFileIO.delete",
}
"""A sink is killed when this function, or this method of its catalog, returns."""
TOPICS: Final = {"events": "delete", "states": "compact"}
_VERSIONS: Final = ({"n": "int"}, {"n": "long", "note": "string"}, {"n": "long", "note": "string", "share": "double"})
_WAIT_S: Final = 240
_PAUSE_REQUEST: Final = "pause"
_REFUSED: Final = "Another sink was faster"


def _catalog(store: Mapping[str, str]) -> Any:
    return FolderCatalog(store["folder"]) if "folder" in store else load_catalog("rest", **store)


def _sink(topic: str, store: Mapping[str, str], arguments: Any, log: Path, in_group: bool, step: str | None) -> None:
    """A process. Outside the group it takes all partitions, and so races every other sink."""
    logging.basicConfig(filename=log, level=logging.INFO, format="%(asctime)s %(process)d %(message)s")
    catalog, stop = _catalog(store), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    setattr(upkeep, "_SNAPSHOTS_BETWEEN", 2 if step else 8)  # noqa: B010
    if step:
        path, _, name = STEPS[step].rpartition(".")
        owner = pkgutil.resolve_name(path) if path else catalog
        call = getattr(owner, name)
        setattr(owner, name, lambda *given, **more: (call(*given, **more), os.kill(os.getpid(), signal.SIGKILL)))
    _pause_on_request(f"default.{topic}", log.with_name(_PAUSE_REQUEST))
    while not stop.is_set():
        sink(topic, catalog, every_s=2, until_end=not in_group, stop=stop, **arguments)
        stop.wait(0.3)


def _pause_on_request(table_name: str, request: Path) -> None:
    """Stops the first process that finds the file `request`, when it has checked a commit and is about to send it."""

    def stage_and_pause(table: SinkTable, *arguments: Any) -> None:
        stage(table, *arguments)
        if table.name == table_name:
            with suppress(FileNotFoundError):
                request.unlink()
                logging.getLogger(__name__).info("Pausing")
                signal.raise_signal(signal.SIGSTOP)

    stage = SinkTable._stage_properties
    setattr(SinkTable, "_stage_properties", stage_and_pause)  # noqa: B010


def _has_expired_snapshots(table: Any) -> bool:
    return bool(len(table.snapshots()) < table.metadata.last_sequence_number)


class Campaign:
    """`expected` has the rows that each record must give, by topic, partition and offset."""

    def __init__(self, cluster: LocalCluster, store: Mapping[str, str], folder: Path, chance: random.Random) -> None:
        self._store, self._log, self._chance = store, folder / "sinks.txt", chance
        self._servers, url = cluster.bootstrap_servers, cluster.registry_urls[0]
        self._arguments: Any = {"bootstrap_servers": self._servers, "registry_url": url}
        self._arguments |= {"session_timeout_ms": 3000, "heartbeat_interval_ms": 300}
        self._registry = RegistryClient(RegistrySettings(url=url))
        self._context = multiprocessing.get_context("forkserver")
        self._context.set_forkserver_preload(["harness.iceberg", "klamm.deploy.local", f"{_CODE}.sink"])
        self._processes: list[Any] = []
        self._version = 0
        self.expected: dict[str, dict[tuple[int, int], tuple[bytes, Any]]] = {topic: {} for topic in TOPICS}
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.create_topics([NewTopic(name, 3, topic_configs={"cleanup.policy": TOPICS[name]}) for name in TOPICS])

    def run(self, topic: str, steps: Sequence[str], say: Callable[[str], None]) -> None:
        steps = [step for step in steps if "folder" in self._store or STEPS[step] != "_write_metadata"]
        try:
            with self._writing(topic):
                for number, step in enumerate(steps):
                    self._version = 3 * number // len(steps)
                    victim = self._start(topic, in_group=False, step=step)
                    victim.join(_WAIT_S)
                    assert victim.exitcode == -signal.SIGKILL, f"{topic}: {step}: exit code {victim.exitcode}"
                    if number == 0:
                        self._table(topic).transaction().set_properties({upkeep.SNAPSHOTS_KEPT: 3}).commit_transaction()
                        member = self._start(topic, in_group=True)
                self._version = 2
                self._race(topic, member)
        finally:
            for process in self._processes:
                process.kill()
                process.join()
        sink(topic, _catalog(self._store), until_end=True, **self._arguments)
        say(f"{topic}: killed at {len(steps)} steps; {self._check(topic)}")

    def _race(self, topic: str, first: Any) -> None:
        """One member is paused within a commit until another has taken over. Then the last writer is killed."""
        members = {member.pid: member for member in (first, *(self._start(topic, in_group=True) for _ in range(2)))}
        wait_for(lambda: members.keys() <= {*self._who_logged("Reading the|Standing by")}, timeout_s=_WAIT_S)
        self._wait_for_all_partitions(topic)
        assert TOPICS[topic] != "compact" or self._who_logged("Standing by")

        self._log.with_name(_PAUSE_REQUEST).touch()
        wait_for(lambda: self._who_logged("Pausing"), timeout_s=_WAIT_S)
        (paused_id,) = self._who_logged("Pausing")
        refusal_count = self._who_logged(_REFUSED).count(paused_id)
        self._wait_for_all_partitions(topic)
        os.kill(paused_id, signal.SIGCONT)
        wait_for(lambda: self._who_logged(_REFUSED).count(paused_id) > refusal_count, timeout_s=_WAIT_S)

        members.pop(self._who_logged("Committed")[-1]).kill()
        self._wait_for_all_partitions(topic)
        outsider = self._start(topic, in_group=False)
        wait_for(lambda: outsider.pid in self._who_logged("Committed"), timeout_s=_WAIT_S)
        self._wait_for_all_partitions(topic)
        # So far, the sinks may have committed too rarely for an upkeep to be due.
        wait_for(lambda: _has_expired_snapshots(self._table(topic)), timeout_s=_WAIT_S)
        for process in (outsider, *members.values()):
            assert process.is_alive(), f"a sink has ended with exit code {process.exitcode}"
            process.terminate()
            process.join(_WAIT_S)
            assert process.exitcode == 0 or "uri" in self._store  # the proxy can spoil all last attempts

    def _who_logged(self, pattern: str) -> list[int]:
        """Returns the process id of each message that begins like this."""
        return [int(process_id) for process_id in re.findall(rf" (\d+) (?:{pattern})", self._log.read_text())]

    def _wait_for_all_partitions(self, topic: str) -> None:
        """Waits until the table has records of each partition that are not written yet."""

        def has_passed_the_ends() -> bool:
            offsets = loads(self._table(topic).current_snapshot().summary[upkeep.OFFSETS])
            return all(offsets[str(name.partition)] > end for name, end in ends.items())

        with Consumer(bootstrap_servers=self._servers) as consumer:
            ends = consumer.end_offsets(partitions_of(consumer, [topic], []))
        wait_for(has_passed_the_ends, timeout_s=_WAIT_S)

    def _start(self, topic: str, *, in_group: bool, step: str | None = None) -> Any:
        arguments = (topic, self._store, self._arguments, self._log, in_group, step)
        self._processes.append(process := self._context.Process(target=_sink, args=arguments))
        process.start()
        return process

    def _table(self, topic: str) -> Any:
        return _catalog({**self._store, "uri": self._store.get("direct", "")}).load_table(f"default.{topic}")

    @contextmanager
    def _writing(self, topic: str) -> Iterator[None]:
        stop, numbers = threading.Event(), itertools.count()

        def write() -> None:
            with Producer(
                partitioner="murmur2_random", bootstrap_servers=self._servers, transactional_id=topic
            ) as producer:
                producer.init_transactions()
                while not stop.wait(0.3):
                    producer.begin_transaction()
                    records = self._records(topic, list(itertools.islice(numbers, 20)))
                    sent = [(producer.send(topic, value, key=key), key, row) for key, value, row in records]
                    places = {(at.partition, at.offset): (key, row) for each, key, row in sent if (at := each.get())}
                    if self._chance.random() < 0.2:
                        producer.abort_transaction()
                    else:
                        producer.commit_transaction()
                        self.expected[topic] |= places

        with ThreadPoolExecutor(1) as thread:
            writing = thread.submit(write)
            try:
                yield
            finally:
                stop.set()
            writing.result()

    def _records(self, topic: str, numbers: list[int]) -> Iterator[tuple[bytes, bytes | None, Any]]:
        """A key is used only for a while, so that later records do not hide a mistake."""
        version = self._version  # read once, because another thread changes it
        kinds = _VERSIONS[version]
        # Another default than null would fill an older record only if the sink reads it after the newer schema.
        added = [{"name": name, "type": ["null", kind], "default": None} for name, kind in kinds.items() if name != "n"]
        fields = [{"name": "n", "type": kinds["n"]}, *added]
        schema: Any = {"type": "record", "name": "Row", "fields": fields}
        found = self._registry.request("POST", f"/subjects/{topic}-value/versions", {"schema": dumps(schema)})
        for number in numbers:
            key, head = b"%d" % (number // 4 + self._chance.randrange(40)), b"\0" + found["id"].to_bytes(4)
            row = {"n": number << (32 * bool(version)), "note": f"no. {number}", "share": number / 8}
            fastavro.schemaless_writer(data := io.BytesIO(), schema, row)
            good = (key, head + data.getvalue(), tuple(row[name] if name in kinds else None for name in row))
            yield self._chance.choice([*[good] * 8, (key, None, "deleted"), (key, head + b"\xff", "bad")])

    def _read(self, table: str, *columns: str) -> list[tuple[Any, ...]]:
        if "folder" in self._store:
            return read_twice(Path(self._store["folder"], table), "_topic_partition", "_offset", *columns)
        s3 = {name: value for name, value in self._store.items() if name.startswith("s3.")}
        return read_twice(self._table(table).metadata_location, "_topic_partition", "_offset", *columns, s3=s3)

    def _check(self, topic: str) -> str:
        records = sorted(self.expected[topic].items())
        bad = {place for place, (_, row) in records if row == "bad"}
        if TOPICS[topic] == "compact":
            last = {key: (place, (key, row)) for place, (key, row) in records if row != "bad"}
            records = sorted(each for each in last.values() if each[1][1] != "deleted")
            assert set(self._read(f"{topic}_errors")) == bad
        else:
            assert {row[:2] for row in self._read(topic, "_error") if row[2]} == bad
        rows = [(*place, key, *([None] * 3 if isinstance(row, str) else row)) for place, (key, row) in records]
        assert self._read(topic, "_key", "n", "note", "share") == rows
        table, log = self._table(topic), self._log.read_text()
        self._log.rename(self._log.with_stem(topic))
        assert _has_expired_snapshots(table)
        return (
            f"{len(self.expected[topic])} records, {len(bad)} bad, gave {len(rows)} rows in both readers; "
            f"{len(table.snapshots())} of {table.metadata.last_sequence_number} snapshots are left; "
            f"{log.count(_REFUSED)} refusals, {log.count('Trying again')} retries"
        )


def run(folder: Path, store: str, topics: Sequence[str], steps: Sequence[str], seed: int) -> None:
    """:raises AssertionError: a table is wrong, or a sink has failed. Their logs are in `folder`."""
    chance, faults = random.Random(seed), Counter[str]()
    with ExitStack() as stack:
        where = {"folder": str(folder / "lake")}
        if store == "s3":
            server = stack.enter_context(running("garage", folder / "s3"))
            port = stack.enter_context(rest_catalog(folder, server))
            proxy = stack.enter_context(lossy_proxy(port, chance, faults))
            where = {"uri": f"http://127.0.0.1:{proxy}", "direct": f"http://127.0.0.1:{port}", **s3_properties(server)}
        cluster = stack.enter_context(LocalCluster(1, 1, registry=True, settings={"group.min.session.timeout.ms": 500}))
        campaign = Campaign(cluster, where, folder, chance)
        for topic in topics:
            campaign.run(topic, steps, lambda text: print(f"{store}, {text}", flush=True))
    if faults:
        print(f"{store}: {dict(faults)}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", choices=("folder", "s3"), action="append", help="default: both")
    parser.add_argument("--topic", choices=TOPICS, action="append", help="default: both")
    parser.add_argument("--kills", type=int, default=len(STEPS), help="use only the first few steps")
    parser.add_argument("--seed", type=int, default=1)
    given = parser.parse_args()
    for name in given.store or ("folder", "s3"):
        print(f"The files are in {(made := tempfile.mkdtemp(prefix='klamm-sink-'))}", flush=True)
        run(Path(made), name, given.topic or list(TOPICS), list(STEPS)[: given.kills], given.seed)
        shutil.rmtree(made)
