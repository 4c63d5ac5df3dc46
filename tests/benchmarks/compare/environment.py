"""The machine and the versions that figures belong to."""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path

import klamm
import psutil
from benchmarks.compare import apache_kafka
from benchmarks.compare.compiled import kind_of_build, klamm_commit


def environment() -> dict[str, str]:
    """What a reader needs in order to judge the figures."""
    return {
        "processor": _processor(),
        "cores": str(os.cpu_count()),
        "memory": f"{psutil.virtual_memory().total / 2**30:.0f} GiB",
        "disk": f"{_file_system()} on {tempfile.gettempdir()}",
        "system": f"{platform.system()} {platform.release()}",
        "Python": _python(),
        "Java": _java(),
        "Klamm": f"{klamm.__version__} {klamm_commit()}".strip(),
        "build": kind_of_build(Path(klamm.__file__).parent),
        "Apache Kafka": apache_kafka.version(),
        "confluent-kafka": version("confluent-kafka"),
        "kafka-python": version("kafka-python"),
        "aiokafka": version("aiokafka"),
    }


def _python() -> str:
    """Distributions build theirs with optimizations that others may lack, which is worth a quarter of the time."""
    own = ", the system's own" if sys.base_prefix == "/usr" else ""
    return f"{platform.python_version()}{own}"


def _processor() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8").splitlines()
    except OSError:
        return platform.machine()
    names = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    return names[0] if names else platform.machine()


def _file_system() -> str:
    folder = os.path.realpath(tempfile.gettempdir())
    holding = [
        p for p in psutil.disk_partitions(all=True) if os.path.commonpath([folder, p.mountpoint]) == p.mountpoint
    ]
    return max(holding, key=lambda partition: len(partition.mountpoint)).fstype if holding else "an unknown file system"


def _java() -> str:
    if shutil.which("java") is None:
        return "none"
    said = subprocess.run(["java", "-version"], capture_output=True, text=True, check=False).stderr.splitlines()
    return said[1] if len(said) > 1 else "unknown"
