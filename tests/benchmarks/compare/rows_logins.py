"""A row for Klamm alone: what many logins cost a client that is connected already."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.compare import loads
from benchmarks.compare.row import Sample, Work
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster

PROGRAM = loads.BENCHMARKS / "login_load.py"
USER, PASSWORD = "app", "a password"
LOGINS_PER_SECOND = 1000
RECORDS_PER_SECOND = 500
SECONDS = 4
TURNS = 11
RATE = "rate of the logins"
RATIO = "beside the logins by alone"
RATIO_ELSEWHERE = "beside logins at another broker by alone"
UNITS = {RATE: "logins/s", RATIO: "times", RATIO_ELSEWHERE: "times"}
SETTINGS = {
    "listener.security.protocol.map": "GRPC:PLAINTEXT,KAFKA:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    # All logins come from one address, at a fixed rate. A broker that falls behind must show as a low rate; with the
    # default of 500 it would close the waiting connections, and the row would have no figures.
    "max.connections.per.ip.before.login": str(LOGINS_PER_SECOND * (SECONDS + 2)),
}


def logins(work: Work) -> Iterator[Sample]:
    """One broker. A producer sends 500 records per second, 11 times by turns alone and while 1,000 other clients per
    second log in and leave again. In a third turn they log in at a broker of another cluster. That shows what the
    producer loses just because all these processes share the machine's cores."""
    work.cluster.stop()  # it asks for no login
    with _broker() as address, _broker() as other_address:
        login = f"security.protocol=sasl_plaintext&sasl.mechanisms=SCRAM-SHA-256&sasl.username={USER}"
        producer = ("produce", f"{address}?{login}&sasl.password={PASSWORD}", "records", RECORDS_PER_SECOND, SECONDS)
        for _ in range(work.times(TURNS)):
            ((_, alone),) = loads.run_together(PROGRAM, [producer])
            beside, rate = _beside_logins(producer, address)
            elsewhere, _ = _beside_logins(producer, other_address)
            yield Sample(RATE, rate)
            yield Sample("99th percentile of a producer, alone", alone)
            yield Sample("99th percentile beside the logins", beside)
            yield Sample(RATIO, beside / alone)
            yield Sample(RATIO_ELSEWHERE, elsewhere / alone)


@contextmanager
def _broker() -> Iterator[str]:
    """The address of a new broker with a user and a topic."""
    with LocalCluster(brokers=1, controllers=1, combined=True, broker_config=SETTINGS, spare=False) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.set_password(USER, PASSWORD, "SCRAM-SHA-256")
            admin.create_topics([NewTopic("records", 1)])
        yield cluster.kafka_bootstrap_servers


def _beside_logins(producer: tuple[object, ...], address: str) -> tuple[float, float]:
    """The producer's 99th percentile in ms, and the logins per second at this address."""
    others = ("logins", *address.split(":"), USER, PASSWORD, LOGINS_PER_SECOND, SECONDS + 1)
    (_, high), (rate, failed) = loads.run_together(PROGRAM, [producer, others])
    assert not failed, f"{failed:.0f} logins failed"
    return high, rate
