"""The imitation refuses what macOS refuses. Without this, the other tests could pass because it does nothing."""

import errno
import os
import resource
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest
from klamm.base import operating_system
from klamm.deploy.machine import reaper


def test_there_is_no_proc() -> None:
    assert not os.path.exists("/proc/self") and not reaper.HAS_PROC
    for look in (lambda: Path("/proc/self/stat").read_text(), lambda: os.listdir("/proc")):
        with pytest.raises(FileNotFoundError):
            look()


def test_a_bound_port_cannot_be_bound_again() -> None:
    with socket.socket() as first, socket.socket() as second:
        for each in (first, second):
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        first.bind(("127.0.0.1", 0))
        with pytest.raises(OSError, match="in use"):
            second.bind(first.getsockname())


def test_sockets_tell_less_and_take_less() -> None:
    with socket.socket() as tcp, socket.socket(socket.AF_UNIX) as unix:
        with pytest.raises(OSError) as refused:
            tcp.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        assert refused.value.errno == errno.ENOPROTOOPT
        assert os.fstat(tcp.fileno()).st_ino == 0
        assert unix.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) == 8192
        with pytest.raises(OSError, match="too long"):
            unix.bind(f"{tempfile.gettempdir()}/".ljust(104, "s"))


def test_python_and_psutil_lack_what_is_linuxs() -> None:
    assert not (hasattr(os, "pidfd_open") or hasattr(os, "fdatasync") or hasattr(socket, "SO_PEERCRED"))
    assert not hasattr(psutil.Process(), "io_counters")
    with pytest.raises(ValueError):
        resource.setrlimit(resource.RLIMIT_AS, (1 << 40, 1 << 40))
    assert eval("sys.platform", vars(operating_system)) == "darwin"


def test_programs_that_are_started_have_the_same_rules() -> None:
    check = "import os, sys; sys.exit(os.path.exists('/proc/self') or hasattr(os, 'pidfd_open'))"
    subprocess.run([sys.executable, "-P", "-c", check], cwd="/", check=True)
