"""How a node finds its memory limit, and what it makes of it."""

import logging
from pathlib import Path

import pytest
from klamm.node.process import memory_limit
from klamm.node.process.memory_limit import fit_into_memory_limit, read_memory_limit
from klamm.node.process.memory_scale import MemoryScale

MIB = 1 << 20
UNLIMITED = "9223372036854771712"


@pytest.mark.parametrize(
    ("cgroup", "root", "files", "expected"),
    [
        ("0::/", "/", {"memory.max": "500"}, 500),
        ("0::/", "/", {"memory.max": "max", "memory.high": "max"}, None),
        ("0::/", "/", {"memory.max": "500", "memory.high": "400"}, 400),
        ("0::/a/b:c", "/", {"a/b:c/memory.max": "max", "a/memory.max": "500", "other/memory.max": "1"}, 500),
        ("0::/a", "/other", {"memory.max": "500"}, None),
        ("4:memory:/docker/a\n0::/", "/docker/a", {"memory.limit_in_bytes": "500"}, 500),
        (r"4:memory:/a\x2db", r"/a\134x2db", {"memory.limit_in_bytes": "500"}, 500),
        ("4:cpu,memory:/a\n3:pids:/b", "/", {"a/memory.limit_in_bytes": "500", "b/memory.limit_in_bytes": "1"}, 500),
        ("4:memory:/", "/", {"memory.limit_in_bytes": UNLIMITED}, None),
        ("4:memory:/a/b", "/a/b", {"memory.stat": "rss 1\nhierarchical_memory_limit 500"}, 500),
    ],
)
def test_the_lowest_limit_is_found(
    tmp_path: Path, cgroup: str, root: str, files: dict[str, str], expected: int | None
) -> None:
    file_system = "cgroup2" if cgroup.startswith("0:") else "cgroup"
    mounts = f"1 0 0:1 / / rw - ext4 /dev/a rw\n2 1 0:2 {root} {tmp_path} ro shared:1 - {file_system} cgroup rw"
    for name, text in {"cgroup": cgroup, "mountinfo": mounts, **files}.items():
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text + "\n")
    assert read_memory_limit(tmp_path) == expected


def test_a_system_without_cgroups_has_no_limit(tmp_path: Path) -> None:
    assert read_memory_limit(tmp_path) is None


@pytest.mark.parametrize(
    ("limit_mib", "brokers", "other_processes", "percent", "is_too_small"),
    [
        (100, 1, 0, 4, True),
        (192, 1, 0, 4, False),
        (256, 1, 0, 7, False),
        (256, 2, 0, 4, True),
        (256, 1, 2, 4, True),
        (1024, 1, 0, 45, False),
        (1024, 4, 0, 9, False),
        (4096, 1, 0, 100, False),
        (100, 0, 1, 100, True),
        (128, 0, 1, 100, False),
    ],
)
def test_the_buffers_share_what_the_processes_leave(
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    limit_mib: int,
    brokers: int,
    other_processes: int,
    percent: int,
    is_too_small: bool,
) -> None:
    scale = MemoryScale()
    monkeypatch.setattr(memory_limit, "MEMORY_SCALE", scale)
    monkeypatch.setattr(memory_limit, "read_memory_limit", lambda: limit_mib * MIB)
    fit_into_memory_limit(brokers=brokers, other_processes=other_processes)
    assert round(100 * scale.factor) == percent
    assert any(record.levelno == logging.ERROR for record in caplog.records) == is_too_small


def test_minimums_and_chosen_sizes_are_kept() -> None:
    scale = MemoryScale(factor=0.1)
    assert scale.of(1000, at_least=300) == 300
    assert scale.of_setting(1000, default=1000) == 100
    assert scale.of_setting(900, default=1000) == 900
