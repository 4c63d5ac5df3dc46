"""A separate process that cleans up after a campaign, even if the campaign is killed.

It waits until its standard input is closed or the campaign has ended. Then it kills every process that has the
campaign's token in its environment, and removes the disks that are left.
"""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from klamm.deploy.machine.reaper import process_start_time, processes_with_token, signal_process

from campaigns.cluster.disk import unmount_leftovers

PYTHON_PATH: Final = os.pathsep.join(
    map(
        os.path.abspath,
        filter(None, [str(Path(__file__).parents[2]), *os.environ.get("PYTHONPATH", "").split(os.pathsep)]),
    )
)
"""The PYTHONPATH for the programs that a campaign starts."""
FOLDER_PREFIX: Final = "klamm-campaign-"
TOKEN_FILE: Final = "token"
"""Holds the token of a campaign, and exists in its folder only until the campaign has cleaned up."""
_KILL_SECONDS_MAX: Final = 10.0
_POLL_SECONDS: Final = 0.02


def new_folder() -> Path:
    """Creates the folder for a campaign of this process, with a name that `sweep_dead_campaigns` recognises."""
    return Path(tempfile.mkdtemp(prefix=f"{FOLDER_PREFIX}{os.getpid()}-"))


@contextmanager
def guarded(token: str, folder: Path) -> Iterator[None]:
    """Runs a guard for this process. It sweeps when the block ends, or when this process is killed."""
    (folder / TOKEN_FILE).write_text(token, encoding="ascii")
    arguments = [str(os.getpid()), process_start_time(os.getpid()) or "", token, str(folder)]
    guard = subprocess.Popen(
        [sys.executable, "-P", "-m", "campaigns.cluster.guard", *arguments],
        stdin=subprocess.PIPE,
        cwd="/",
        env={**os.environ, "PYTHONPATH": PYTHON_PATH},
        start_new_session=True,  # Ctrl-C must not reach it
    )
    try:
        yield
    finally:
        guard.communicate()
        (folder / TOKEN_FILE).unlink()


def sweep(token: str, folder: Path) -> None:
    """Removes what the campaign with this token has created. :raises ShellCommandError: a disk cannot be removed"""
    deadline = time.monotonic() + _KILL_SECONDS_MAX
    while (alive := processes_with_token(token)) and time.monotonic() < deadline:
        for pid, start_time in alive:
            signal_process(pid, start_time, signal.SIGKILL)
        time.sleep(_POLL_SECONDS)
    unmount_leftovers(folder)


def sweep_dead_campaigns(parent: Path) -> list[str]:
    """Removes what campaigns have left behind that were killed together with their guards. Returns a line for each.

    The folder of a campaign that ended in order has no token file, and is kept.
    """
    folders = {
        int(match.group(1)): folder
        for folder in sorted(parent.glob(f"{FOLDER_PREFIX}*"))
        if (match := re.match(rf"{FOLDER_PREFIX}(\d+)", folder.name)) and (folder / TOKEN_FILE).exists()
    }
    swept = []
    for owner, folder in folders.items():
        if process_start_time(owner) is not None:
            continue  # it still runs, or its pid was reused, in which case a later campaign sweeps
        sweep((folder / TOKEN_FILE).read_text(encoding="ascii"), folder)
        shutil.rmtree(folder, ignore_errors=True)
        swept.append(f"removed what the campaign of process {owner} had left")
    return swept


def main() -> int:
    """Waits for the campaign's end, then sweeps."""
    owner, start_time, token, folder = int(sys.argv[1]), sys.argv[2], sys.argv[3], Path(sys.argv[4])
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    poll = select.poll()
    poll.register(0, select.POLLIN | select.POLLHUP)
    while process_start_time(owner) == start_time and not poll.poll(1000):
        continue
    sweep(token, folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
