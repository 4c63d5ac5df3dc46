"""The machine and the versions that figures belong to."""

import os
import platform
import shutil
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path

import psutil
from benchmarks.builds import commit_name
from contract.kafka_tools import kafka_version


def environment() -> dict[str, str]:
    """Returns what a reader must know to judge the figures."""
    return {
        "processor": _processor(),
        "cores": str(os.cpu_count()),
        "memory": f"{psutil.virtual_memory().total / 2**30:.0f} GiB",
        "file system": _file_system(),
        "system": f"{platform.system()} {platform.release()}",
        "Python": _python(),
        "Java": _java(),
        "Klamm": commit_name(),
        "Apache Kafka": kafka_version(),
        "confluent-kafka": version("confluent-kafka"),
        "aiokafka": version("aiokafka"),
    }


def _python() -> str:
    """A distribution's Python has optimizations that other builds may lack. They save a quarter of the time."""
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
    lines = subprocess.run(["java", "-version"], capture_output=True, text=True, check=False).stderr.splitlines()
    return lines[1] if len(lines) > 1 else "unknown"
