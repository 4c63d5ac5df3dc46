"""Installs pinned versions of stream engines and task queues, each apart from the others and from Klamm."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest
from contract.kafka_tools import COPY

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
    "mirror": ["org.apache.kafka:connect-mirror:4.4.0", "org.apache.kafka:connect-runtime:4.4.0"],
    "spark": ["org.apache.spark:spark-sql-kafka-0-10_2.13:4.3.0"],
    "streams": ["org.apache.kafka:kafka-streams:4.4.0", "org.slf4j:slf4j-simple:1.7.36"],
}
QUICK_JVM: Final = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}


class Frameworks:
    """Installs each framework when it is first needed."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder.resolve()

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
        folder = self._folder / f"{name}-jars"
        pom = self._folder / f"{name}.xml"
        if not (folder / "complete").exists():
            ids = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>"
            needed = "".join(f"<dependency>{ids.format(*jar.split(':'))}</dependency>" for jar in JARS[name])
            own = f"<modelVersion>4.0.0</modelVersion>{ids.format('klamm', name, 1)}"
            pom.write_text(f"<project>{own}<dependencies>{needed}</dependencies></project>")
            subprocess.run(["mvn", "-q", "-B", "-f", pom, COPY, f"-DoutputDirectory={folder}"], check=True)
            (folder / "complete").touch()
        return f"{folder}/*"
