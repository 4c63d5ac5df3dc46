"""Deletes all data folders of a cluster under transactional load, restores it from its bucket, and does that again.

After each restore, no transaction may be torn, doubled or open, and at most 15 seconds of commits may be lost.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any, Final

from klamm.client import Admin, Consumer, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.proto.identifiers import TopicPartition

LOST_S_MAX: Final = 15
_TOPICS: Final = {
    "plain": {"segment.bytes": "1048576"},
    "tiered": {"remote.storage.enable": "true", "local.retention.ms": "2000"},
}
_PARTITIONS: Final = [TopicPartition(topic, number) for topic in _TOPICS for number in range(3)]
_WRITERS: Final = ("klamm-0", "klamm-1", "confluent-0", "confluent-1")


def _write(name: str, servers: tuple[str, str], first: int, journal: Path) -> None:
    """Each transaction has one record in every partition. Its offset for the first has its number as metadata."""
    from confluent_kafka import Consumer as Member
    from confluent_kafka import Producer as Confluent
    from confluent_kafka import TopicPartition as Place
    from klamm.client import OffsetAndMetadata

    is_klamm = name.startswith("klamm")
    settings = {"bootstrap.servers": servers[1], "log_level": 0}
    producer: Any = (
        Producer(bootstrap_servers=servers[0], transactional_id=name)
        if is_klamm
        else Confluent({**settings, "transactional.id": name})
    )
    group: Any = name if is_klamm else Member({**settings, "group.id": name}).consumer_group_metadata()
    producer.init_transactions()
    with journal.open("a", buffering=1) as lines:
        for number in itertools.count(first):
            producer.begin_transaction()
            for topic, partition in _PARTITIONS:
                (producer.send if is_klamm else producer.produce)(
                    topic, f"{name} {number}".encode(), partition=partition
                )
            offsets = {_PARTITIONS[0]: OffsetAndMetadata(0, str(number))}
            producer.send_offsets_to_transaction(
                offsets if is_klamm else [Place(*_PARTITIONS[0], 0, str(number))], group
            )
            producer.commit_transaction()
            print(name, number, time.time(), file=lines)
            time.sleep(random.uniform(0, 0.1))


def _committed(servers: str) -> dict[TopicPartition, Counter[str]]:
    found = {each: Counter[str]() for each in _PARTITIONS}
    with Consumer(
        bootstrap_servers=servers, isolation_level="read_committed", auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign(_PARTITIONS)
        ends = consumer.end_offsets(_PARTITIONS)
        while any(consumer.position(each) < ends[each] for each in _PARTITIONS):
            for partition, records in consumer.poll(timeout_ms=500).items():
                found[partition].update(record.value.decode() for record in records)
    return found


def _restore_once(cluster: LocalCluster, first: int, journal: Path, earlier: set[str]) -> list[str]:
    """Returns what is wrong, and adds the restored transactions to `earlier`."""
    servers = cluster.bootstrap_servers, cluster.kafka_bootstrap_servers
    spawn = multiprocessing.get_context("spawn")
    writers = [spawn.Process(target=_write, args=(name, servers, first, journal), daemon=True) for name in _WRITERS]
    for writer in writers:
        writer.start()
    time.sleep(random.uniform(LOST_S_MAX + 3, LOST_S_MAX + 13))
    problems = [
        f"the writer {name} has failed" for name, it in zip(_WRITERS, writers, strict=True) if not it.is_alive()
    ]
    lost_at = time.time()
    for spec in cluster.layout.brokers:
        cluster.kill(spec.name)
    for writer in writers:
        writer.kill()
        writer.join()
    cluster.restore_from_bucket()
    cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=60, what="the restored cluster is healthy")
    found = _committed(servers[0])
    restored = set[str]().union(*found.values())
    if torn := sorted(each for each in restored if any(counts[each] != 1 for counts in found.values())):
        problems.append(f"these transactions are torn or doubled: {torn}")
    with Admin(bootstrap_servers=servers[0]) as admin:
        problems += [f"still open: {each}" for each in admin.list_open_transactions()]
        for name in _WRITERS:
            last = max((int(each.split()[1]) for each in restored if each.startswith(name)), default=None)
            offset = admin.list_consumer_group_offsets(name).get(_PARTITIONS[0])
            if offset is None or offset.metadata.rstrip("\0") != str(last):  # confluent-kafka adds that byte
                problems.append(f"the last transaction of {name} is {last}, but its group has {offset}")
    acked = dict(line.rsplit(" ", 1) for line in journal.read_text().splitlines())
    lost_s = lost_at - min((float(at) for each, at in acked.items() if each not in restored), default=lost_at)
    if lost_s > LOST_S_MAX or not earlier <= restored:
        problems.append(f"too much is lost: {lost_s:.1f} s, and {len(earlier - restored)} of earlier restores")
    print(f"{len(acked)} commits, {len(restored - earlier)} restored, the last {lost_s:.1f} s lost", flush=True)
    earlier |= restored
    return problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.restores", description=__doc__)
    parser.add_argument("--restores", type=int, default=20, help="how many; each takes about 40 seconds (default: 20)")
    parser.add_argument("--bucket", default=True, help="its URL (default: a folder)")
    given, restored = parser.parse_args(), set[str]()
    folder = Path(tempfile.mkdtemp(prefix="klamm-restores-"))
    settings = {"transaction.state.log.num.partitions": 3}
    with LocalCluster(combined=True, bucket=given.bucket, settings=settings, data_folder=folder / "cluster") as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(name, 3, 3, {}, each) for name, each in _TOPICS.items()])
        for index in range(given.restores):
            if problems := _restore_once(cluster, index * 1_000_000, folder / f"commits-{index}", restored):
                print(*problems, f"The logs and the data are in {folder}", sep="\n")
                return 1
    shutil.rmtree(folder)
    print(f"{given.restores} restores: none was torn, and none has lost more than {LOST_S_MAX} s")
    return 0


if __name__ == "__main__":
    sys.exit(main())
