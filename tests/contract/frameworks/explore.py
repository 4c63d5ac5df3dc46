"""Runs the explorer on a small service for each row of the table of frameworks in docs/reference/compatibility.md.

    pytest tests/contract/frameworks/explore.py -k faust

The services follow the table's advice, and otherwise only shorten timers. A fault that a row names as harmful is
skipped. The frameworks are installed into a temporary folder; to keep them, name a folder in FRAMEWORKS_FOLDER.
The three that run on a JVM need a JDK and Maven, and get only four faults because each start takes many seconds.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from contract.kafka_tools import COPY, compiled
from klamm.testing import Kit, WaitTimeoutError

pytestmark = [pytest.mark.timeout(1800), pytest.mark.klamm_allow_warnings]

SERVICES: Final = Path(__file__).parent / "services"
PACKAGES: Final = {
    "spark": ["pyspark==4.3.0"],
    "pathway": ["pathway==0.33.0", "opentelemetry-sdk<1.46"],
    "quixstreams": ["quixstreams==3.28.1", "confluent-kafka==2.12.2"],
    "faust": ["faust-streaming==0.15.3", "aiokafka==0.14.0"],
    "faststream": ["faststream[kafka]==0.7.8", "aiokafka==0.14.0"],
    "taskiq": ["taskiq==0.13.0", "taskiq-aio-kafka==1.0.0", "aiokafka==0.14.0", "kafka-python==2.3.3"],
    "celery": ["celery==5.7.0", "confluent-kafka==2.16.2"],
}
JARS: Final = {
    "flink": [
        "org.apache.flink:flink-clients:2.2.1",
        "org.apache.flink:flink-connector-base:2.2.1",
        "org.apache.flink:flink-connector-kafka:5.0.0-2.2",
    ],
    "mirror": ["org.apache.kafka:connect-mirror:4.3.1", "org.apache.kafka:connect-runtime:4.3.1"],
    "spark": ["org.apache.spark:spark-sql-kafka-0-10_2.13:4.3.0"],
}
ORDERS: Final = ["1", "2", "3", "4"]
QUICK_JVM: Final = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
JVM_FAULTS: Final = ["lose_response", "refusal", "kill", "kill_broker"]


def explored(**options: Any) -> pytest.MarkDecorator:
    """One fault of each kind, and then further ones until 15 s are over."""
    return pytest.mark.klamm_explore(seconds=15, **options)


class Frameworks:
    """Installs each framework when it is first needed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def python(self, name: str) -> str:
        """The Python of an environment that has this framework."""
        folder = self._folder / name
        python = str(folder / "bin" / "python")
        if not (folder / "complete").exists():
            subprocess.run([sys.executable, "-m", "venv", folder], check=True)
            subprocess.run([python, "-m", "pip", "install", "-q", *PACKAGES[name]], check=True)
            (folder / "complete").touch()
        return python

    def class_path(self, name: str) -> str:
        if shutil.which("mvn") is None:
            pytest.skip("there is no Maven")
        folder, pom = self._folder / f"{name}-jars", self._folder / f"{name}.xml"
        if not (folder / "complete").exists():
            ids = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>"
            needed = "".join(f"<dependency>{ids.format(*each.split(':'))}</dependency>" for each in JARS[name])
            own = f"<modelVersion>4.0.0</modelVersion>{ids.format('klamm', name, 1)}"
            pom.write_text(f"<project>{own}<dependencies>{needed}</dependencies></project>")
            subprocess.run(["mvn", "-q", "-B", "-f", pom, COPY, f"-DoutputDirectory={folder}"], check=True)
            (folder / "complete").touch()
        return f"{folder}/*"


@pytest.fixture(scope="module")
def frameworks(tmp_path_factory: pytest.TempPathFactory) -> Frameworks:
    return Frameworks(Path(os.environ.get("FRAMEWORKS_FOLDER") or tmp_path_factory.mktemp("frameworks")))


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


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=len(JVM_FAULTS))
def test_flink(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    class_path = compiled(SERVICES / "WithFlink.java", frameworks.class_path("flink"))
    copies(klamm, tmp_path, ["java", "-cp", class_path, "WithFlink"], within_s=120)
    klamm.assert_exactly_once("orders", "invoices", source=lambda each: each.value, result=lambda each: each.value)


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=len(JVM_FAULTS))
def test_mirror_maker(klamm: Kit, tmp_path: Path, frameworks: Frameworks) -> None:
    servers = "".join(f"{name}.bootstrap.servers = {klamm.bootstrap_servers}\n" for name in ("shop", "copy"))
    (tmp_path / "mirror.properties").write_text((SERVICES / "mirror.properties").read_text() + servers)
    java = ["java", "-cp", frameworks.class_path("mirror"), "org.apache.kafka.connect.mirror.MirrorMaker"]
    copies(klamm, tmp_path, [*java, "mirror.properties", "--clusters", "copy"], within_s=120, to="shop.orders")


@pytest.mark.klamm_explore(only=JVM_FAULTS, runs=len(JVM_FAULTS))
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
