"""Runs the explorer on a small service for each row of the table of frameworks in docs/reference/compatibility.md.

    pytest tests/contract/frameworks/explore.py -k faust

The services follow the table's advice, and otherwise only shorten timers. A fault that a row names as harmful is
skipped. The three that run on a JVM need a JDK and Maven, and get only five kinds of faults because each start is slow.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from contract.frameworks.installation import QUICK_JVM, Frameworks
from contract.kafka_tools import compiled
from klamm.testing import Kit, WaitTimeoutError

pytestmark = [pytest.mark.timeout(1800), pytest.mark.klamm_allow_warnings]

SERVICES: Final = Path(__file__).parent / "services"
ORDERS: Final = ["1", "2", "3", "4"]
JVM_FAULTS: Final = ["lose_response", "refusal", "kill", "kill_broker", "outage"]
JVM_RUNS: Final = len(JVM_FAULTS) + 1  # the reader and the writer each get an outage


def explored(**options: Any) -> pytest.MarkDecorator:
    """One fault of each kind, and then further ones until 15 s are over."""
    return pytest.mark.klamm_explore(seconds=15, **options)


def copies(klamm: Kit, folder: Path, command: Sequence[str], *, within_s: int = 0, to: str = "invoices") -> None:
    """Every order must be copied: when the group `billing` has committed it, or else within this many seconds."""
    klamm.topic("orders", partitions=3).seed(ORDERS, key=lambda order: order)
    results, wanted = klamm.topic(to, partitions=3), {order.encode() for order in ORDERS}
    klamm.run(command, cwd=folder, env=QUICK_JVM)
    if not within_s:
        klamm.group("billing").wait_caught_up("orders")
    with suppress(WaitTimeoutError):  # the check below says what is missing
        klamm.wait_until(lambda: {each.value for each in results.records()} >= wanted, timeout_s=within_s or 5)
    klamm.assert_at_least_once("orders", to, source=lambda each: each.value, result=lambda each: each.value)


def runs_tasks(klamm: Kit, folder: Path, sender: Sequence[str], worker: Sequence[str]) -> None:
    """Every task must run, unless the sender has reported an error."""
    klamm.topic("orders")
    billed = folder / "billed"
    billed.touch()
    klamm.run(worker, cwd=folder, env={"PYTHONPATH": SERVICES})
    klamm.wait_until(lambda: klamm.run([*sender, *ORDERS], restart=False).wait() == 0)
    klamm.group("billing").wait_caught_up("orders")
    with suppress(WaitTimeoutError):
        klamm.wait_until(lambda: set(billed.read_text().split()) >= set(ORDERS), timeout_s=3)
    assert set(billed.read_text().split()) == set(ORDERS)


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=JVM_RUNS)
def test_flink(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    class_path = compiled(SERVICES / "WithFlink.java", frameworks.class_path("flink"))
    copies(klamm, tmp_path, ["java", "-cp", class_path, "WithFlink"], within_s=120)
    klamm.assert_exactly_once("orders", "invoices", source=lambda each: each.value, result=lambda each: each.value)


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=JVM_RUNS)
def test_mirror_maker(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    servers = "".join(f"{name}.bootstrap.servers = {klamm.bootstrap_servers}\n" for name in ("shop", "copy"))
    (tmp_path / "mirror.properties").write_text((SERVICES / "mirror.properties").read_text() + servers)
    java = ["java", "-cp", frameworks.class_path("mirror"), "org.apache.kafka.connect.mirror.MirrorMaker"]
    copies(klamm, tmp_path, [*java, "mirror.properties", "--clusters", "copy"], within_s=120, to="shop.orders")


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=JVM_RUNS)
def test_spark(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    python = frameworks.python("spark")
    command = ["env", f"PYSPARK_PYTHON={python}", python, f"{SERVICES}/with_spark.py", frameworks.class_path("spark")]
    copies(klamm, tmp_path, command, within_s=120)


@explored(skip="refusal")
def test_pathway(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    copies(klamm, tmp_path, [frameworks.python("pathway"), f"{SERVICES}/with_pathway.py"], within_s=20)


@explored()
def test_quixstreams(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    copies(klamm, tmp_path, [frameworks.python("quixstreams"), f"{SERVICES}/with_quixstreams.py"])


@explored(skip="evict")
def test_faust(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    copies(klamm, tmp_path, [frameworks.python("faust"), f"{SERVICES}/with_faust.py", "worker"])


@explored()
def test_faststream(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    copies(klamm, tmp_path, [frameworks.python("faststream"), f"{SERVICES}/with_faststream.py"])


@explored()
def test_taskiq(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    python = frameworks.python("taskiq")
    worker = [python, "-m", "taskiq", "worker", "--workers", "1", "with_taskiq:broker"]
    runs_tasks(klamm, tmp_path, [python, f"{SERVICES}/with_taskiq.py"], worker)


@explored(skip="bad_record")
def test_celery(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    python = frameworks.python("celery")
    worker = [python, "-m", "celery", "-A", "with_celery", "worker", "--pool", "solo"]
    runs_tasks(klamm, tmp_path, [python, f"{SERVICES}/with_celery.py"], worker)
