"""Lets one user fill each buffer of docs/security/memory.md, while another one writes records of 500 KB.

For each attack, it prints by how much the server's memory grew at its peak, and how many times as long the other user's
writes took as just before (medians, over Kafka's protocol and over gRPC): while the attacker was filling the buffer,
and while it held it. The exit code is 1 if the memory left its limit, or if writes took more than three times as long
in either phase.

An attack is repeated until each figure has enough samples. On Linux, one core is kept for the attacker in all
phases, so that the writes are slowed by what the server does for it, and not by the attacker's own work.
"""

import argparse
import json
import multiprocessing
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Final
from urllib.parse import urlsplit

import confluent_kafka
import psutil
from campaigns.memory.attacks import (
    ATTACKS,
    COORDINATOR_LIMITS,
    DELAYED_TOPICS,
    GROUP,
    LARGE_TOPIC,
    MIB,
    OWN_TOPIC,
    TIERED_RECORDS,
    TIERED_TOPIC,
    WIDE_PARTITIONS,
    WIDE_TOPIC,
    Attack,
    Target,
    run_attack,
)
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from klamm.client import Admin, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.node.process.allocator import RETURN_SECONDS

SLOWDOWN_MAX: Final = 3.0
_WRITES: Final = 25
_ROUNDS_MAX: Final = 4
_CORES: Final = sorted(os.sched_getaffinity(0)) if sys.platform == "linux" else []
_RECORD: Final = os.urandom(500_000)
type Write = Callable[[], object]


def _sample(writes: Sequence[Write], samples: Sequence[list[float]], goes_on: Callable[[int], bool]) -> None:
    """Adds the times of each kind of write to its list. `goes_on` is told how many were added."""
    count = 0
    while not count or goes_on(count):
        for write, taken in zip(writes, samples, strict=True):
            begun = time.perf_counter()
            write()
            taken.append(time.perf_counter() - begun)
        count += 1
        time.sleep(0.02)


def _pin(pid: int, cores: Sequence[int]) -> None:
    if sys.platform == "linux" and len(_CORES) > 1:
        os.sched_setaffinity(pid, cores)


@contextmanager
def _sizes(process: psutil.Process) -> Iterator[list[int]]:
    """Samples the resident memory of a process."""
    sizes, is_over = [process.memory_info().rss], threading.Event()

    def sample() -> None:
        while not is_over.wait(0.02):
            sizes.append(process.memory_info().rss)

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield sizes
    finally:
        is_over.set()
        thread.join()


def measure(attack: Attack, target: Target, server: psutil.Process, writes: Sequence[Write]) -> bool:
    """Prints a line of the table. Returns True if the limits held."""
    before, filling, holding = ([list[float]() for _ in writes] for _ in range(3))
    growths = [_round(attack, target, server, writes, before, filling, holding)]
    while len(filling[0]) < _WRITES and len(growths) < _ROUNDS_MAX:
        growths.append(_round(attack, target, server, writes, before, filling, holding))
    first, second = (
        [median(now) / median(then) for now, then in zip(each, before, strict=True)] for each in (filling, holding)
    )
    is_good = max(growths) <= attack.growth_mib_max and max(*first, *second) <= SLOWDOWN_MAX
    print(
        f"{attack.buffer:25} {attack.name:39} {attack.server:8} +{max(growths):4} of {attack.growth_mib_max:4} MiB  "
        f"filling {first[0]:4.1f} {first[1]:4.1f} ({len(filling[0]):3} writes)  "
        f"holding {second[0]:4.1f} {second[1]:4.1f}{'' if is_good else '  FAILED'}",
        flush=True,
    )
    return is_good


def _round(
    attack: Attack, target: Target, server: psutil.Process, writes: Sequence[Write], *samples: list[list[float]]
) -> int:
    """Attacks once, and adds to the samples of the three phases. Returns the server's growth in MiB."""
    before, filling, holding = samples
    spawn = multiprocessing.get_context("spawn")
    has_begun, is_full = spawn.Event(), spawn.Event()
    attacker = spawn.Process(target=run_attack, args=(ATTACKS.index(attack), target, has_begun, is_full))
    time.sleep(RETURN_SECONDS + 1)  # memory that the last attack has left free would hide the growth
    _sample(writes, before, lambda count: count < _WRITES)
    with _sizes(server) as sizes:
        attacker.start()
        try:
            _pin(attacker.pid or 0, _CORES[-1:])
            assert has_begun.wait(60)
            _sample(writes, filling, lambda _: attacker.is_alive() and not is_full.is_set())
            _sample(writes, holding, lambda count: count < _WRITES)
        finally:
            attacker.kill()
            attacker.join()
    assert is_full.is_set(), f"the attack has failed: {attack.name}"
    return (max(sizes) - sizes[0]) // MIB


def _prepare(cluster: LocalCluster) -> None:
    """Gives the attacker topics, a group and subjects of its own, with enough in them."""
    cluster.allow("app", "read", "write", topic="own*")
    cluster.allow("app", "read", group=f"{GROUP}*")
    cluster.allow("app", "delete", group=f"{GROUP}*")
    cluster.allow("app", "write", transactional_id="own*")
    settings = cluster.client_settings("klamm", "admin")
    with Admin(**settings) as admin:
        configs = {
            "other": {"retention.bytes": "50000000", "segment.bytes": "20000000"},
            "own-gzip": {"compression.type": "gzip"},
            LARGE_TOPIC: {"max.message.bytes": "30000000"},
            OWN_TOPIC: {},
        }
        not_copied = {"remote.log.copy.disable": "true"}  # uploads would add to the memory during every attack
        admin.create_topics([NewTopic(name, 2, 1, {}, config | not_copied) for name, config in configs.items()])
        for topic in DELAYED_TOPICS:
            admin.create_topics([NewTopic(topic, 1, 1, {}, not_copied)])
            admin.ensure_delays(topic)
        admin.create_topics([NewTopic(WIDE_TOPIC, WIDE_PARTITIONS, 1, {}, not_copied)])
        tiered = {"remote.storage.enable": "true", "local.retention.bytes": "0", "segment.bytes": "10000000"}
        admin.create_topics([NewTopic(TIERED_TOPIC, 1, 1, {}, tiered)])
    with Producer(**settings, max_request_size=30_000_000) as producer:
        for _ in range(60):
            producer.send(OWN_TOPIC, os.urandom(900_000), partition=0).get()
        producer.send(LARGE_TOPIC, os.urandom(20_000_000), partition=0).get()
        for _ in range(TIERED_RECORDS):
            producer.send(TIERED_TOPIC, os.urandom(900_000)).get()
    with Admin(**settings) as admin:
        name = TopicPartition(TIERED_TOPIC, 0)
        cluster.wait_until(lambda: admin.describe_tiers([name])[name].local_start_offset > TIERED_RECORDS - 20)
    with SchemaRegistryClient(cluster.client_settings("schema-registry", "admin")) as registry:
        for number in range(25):
            schema = {"type": "record", "name": f"R{number}", "doc": "x" * 800_000, "fields": []}
            registry.register_schema(f"own{number}-value", Schema(json.dumps(schema)))


def _start_console(cluster: LocalCluster, exits: ExitStack) -> tuple[int, str]:
    """Returns its process id and its address."""
    settings = cluster.client_settings("klamm")
    servers, file = settings.pop("bootstrap_servers"), cluster.data_folder / "console.properties"
    file.touch(0o600)
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    variables = {"KLAMM_BOOTSTRAP_SERVERS": servers, "KLAMM_CLIENT_CONFIG": str(file)}
    command = [str(Path(sys.executable).with_name("klamm")), "console", "--login", "--port", "0"]
    console = exits.enter_context(
        subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True)
    )
    exits.callback(console.kill)
    assert console.stdout is not None
    return console.pid, console.stdout.readline().partition("//")[2].strip("/\n")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.memory", description=__doc__)
    parser.add_argument("buffers", nargs="*", help="attack only these")
    wanted = parser.parse_args().buffers
    _pin(0, _CORES[:-1])  # the servers inherit this
    settings = {"log.retention.check.interval.ms": 5_000} | COORDINATOR_LIMITS
    cluster = LocalCluster(1, 1, settings=settings, combined=True, secure=True, registry=True, bucket=True, spare=False)
    with cluster, ExitStack() as exits:
        _prepare(cluster)
        console_pid, console = _start_console(cluster, exits)
        login, registry = cluster.client_settings("klamm"), cluster.registry_url.partition("//")[2]
        metrics = urlsplit(cluster.metrics_urls[0]).netloc
        authorization = cluster.metrics_headers["Authorization"]
        addresses = cluster.kafka_bootstrap_servers, cluster.bootstrap_servers, registry, console, metrics
        target = Target(*addresses, login["ssl_cafile"], login["sasl_plain_password"], authorization)
        pids = {"broker": cluster.pid_of(1), "registry": cluster.pid_of("registry-1"), "console": console_pid}
        kafka = confluent_kafka.Producer(cluster.client_settings("confluent-kafka", "admin") | {"linger.ms": 0})
        exits.callback(kafka.close)
        sdk = exits.enter_context(Producer(**cluster.client_settings("klamm", "admin")))

        def check(error: object, _: object) -> None:
            assert error is None, error

        def over_kafka() -> None:
            kafka.produce("other", _RECORD, on_delivery=check)
            kafka.flush()

        writes = (over_kafka, lambda: sdk.send("other", _RECORD).get())
        chosen = [each for each in ATTACKS if not wanted or each.buffer in wanted]
        results = [measure(each, target, psutil.Process(pids[each.server]), writes) for each in chosen]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
