"""What many logins cost a client that is connected already."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster
from measurement import Measurement

PROGRAM = Path(__file__).with_name("login_load.py")
USER, PASSWORD = "app", "a password"
LOGINS_PER_SECOND = 1000
RECORDS_PER_SECOND = 500
SECONDS = 4
TURNS = 11
TIMES_MAX = 2.0
SETTINGS = {
    "listener.security.protocol.map": "GRPC:PLAINTEXT,KAFKA:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
}


def logins() -> list[Measurement]:
    """One broker. A producer sends 500 records per second, by turns alone and while others log in and leave again.

    In a third turn they log in at a broker of another cluster. That shows what the producer loses just because all
    these processes share the machine's cores.
    """
    alone: list[float] = []
    beside: list[float] = []
    elsewhere: list[float] = []
    rates: list[float] = []
    with _broker() as address, _broker() as other_address:
        login = f"security.protocol=sasl_plaintext&sasl.mechanisms=SCRAM-SHA-256&sasl.username={USER}"
        producer = ("produce", f"{address}?{login}&sasl.password={PASSWORD}", "records", RECORDS_PER_SECOND, SECONDS)
        for _ in range(TURNS):
            ((_, high),) = _run(producer)
            alone.append(high)
            high, rate = _beside_logins(producer, address)
            beside.append(high)
            rates.append(rate)
            elsewhere.append(_beside_logins(producer, other_address)[0])
    times = tuple(more / less for more, less in zip(beside, alone, strict=True))
    by_sharing = tuple(more / less for more, less in zip(elsewhere, alone, strict=True))
    return [
        Measurement("SCRAM logins", "/s", f"{LOGINS_PER_SECOND:,}/s, within 2 %", tuple(rates), _keeps_pace),
        Measurement("99th percentile of a producer, alone", "ms", "", tuple(alone), None),
        Measurement("99th percentile beside the logins", "ms", "", tuple(beside), None),
        Measurement("the second by the first", "times", "at most 2", times, lambda found: found.median <= TIMES_MAX),
        Measurement("the same, with logins at another broker", "times", "", by_sharing, None),
    ]


@contextmanager
def _broker() -> Iterator[str]:
    """The address of a new broker with a user and a topic."""
    with LocalCluster(brokers=1, controllers=1, combined=True, broker_config=SETTINGS) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.set_password(USER, PASSWORD, "SCRAM-SHA-256")
            admin.create_topics([NewTopic("records", 1)])
        yield cluster.kafka_bootstrap_servers


def _beside_logins(producer: tuple[object, ...], address: str) -> tuple[float, float]:
    """The producer's 99th percentile in ms, and the logins per second at this address."""
    others = ("logins", *address.split(":"), USER, PASSWORD, LOGINS_PER_SECOND, SECONDS + 1)
    (_, high), (rate, failed) = _run(producer, others)
    assert not failed, f"{failed:.0f} logins failed"
    return high, rate


def _keeps_pace(rates: Measurement) -> bool:
    return rates.median >= 0.98 * LOGINS_PER_SECOND


def _run(*arguments: tuple[object, ...]) -> list[list[float]]:
    """Starts the clients, lets them go once all are ready, and returns what each prints."""
    with ExitStack() as stack:
        clients = []
        for each in arguments:
            command = [sys.executable, str(PROGRAM), *map(str, each)]
            client = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.callback(client.kill)
            clients.append(client)
        for client in clients:
            assert client.stdout is not None
            assert client.stdout.readline() == "ready\n"
        for client in clients:
            assert client.stdin is not None
            client.stdin.write("go\n")
            client.stdin.flush()
        return [[float(word) for word in client.communicate()[0].split()] for client in clients]
