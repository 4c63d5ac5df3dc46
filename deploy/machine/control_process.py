"""Starts and stops the control process of `klamm up --testing` (`testing/control_main.py`).

The process counts as running if its socket accepts connections. Callers must hold the lock of the cluster's folder.
"""

import contextlib
import selectors
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import Final

from .errors import NodeStartError
from .layout import ClusterLayout
from .node_process import node_environment

LOG_FILE: Final = "control.log"
READY: Final = b"READY\n"
STOP: Final = b"stop\n"
_START_SECONDS_MAX: Final = 60.0
_STOP_SECONDS_MAX: Final = 5.0


def command_socket(layout: ClusterLayout) -> Path:
    """Returns the socket for calls from other programs. Its name is no longer than a port number, so the path fits the
    limit.
    """
    return layout.control_socket.with_name("calls")


def is_running(layout: ClusterLayout) -> bool:
    """Returns True if the process accepts calls."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(_STOP_SECONDS_MAX)
        return probe.connect_ex(str(command_socket(layout))) == 0


def start(layout: ClusterLayout) -> bool:
    """Starts the process of a test cluster, unless it runs. Returns True if it was started.

    :raises NodeStartError: it did not get ready
    """
    if not layout.is_testing or is_running(layout):
        return False
    log_path = layout.folder / LOG_FILE
    with log_path.open("wb") as log:
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "klamm.testing.control_main", layout.folder],
            cwd="/",
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            env=node_environment({}),
            start_new_session=True,
        )
    threading.Thread(target=process.wait, daemon=True).start()  # leaves no zombie to a program that lives longer
    assert process.stdout is not None
    with process.stdout, selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        if selector.select(_START_SECONDS_MAX) and process.stdout.readline() == READY:
            return True
    process.kill()
    raise NodeStartError("the control process", "it did not get ready", log_path, log_path.read_text(errors="replace"))


def stop(layout: ClusterLayout) -> None:
    """Ends the process, if there is one. One that does not answer ends when it finds its socket gone."""
    if not layout.is_testing:
        return
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(_STOP_SECONDS_MAX)
        connection.connect(str(command_socket(layout)))
        connection.sendall(STOP)
        connection.recv(1)
    for path in (command_socket(layout), layout.control_socket):
        path.unlink(missing_ok=True)
