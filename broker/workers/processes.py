"""The processes that a broker starts if `num.workers` is above 1. They live and end with it.

Each is a complete broker, and shares nothing with the others. They load their logs while the broker loads its own,
register after it, and hand over their leaderships at the same time as it does. If one of them ends, the broker and the
rest stop in order, so that whatever supervises the broker starts it again as a whole.

Each is a new Python process, because gRPC does not survive a fork. Their logs go to the broker's stderr.
"""

import asyncio
import contextlib
import logging
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from ...node.process.memory_scale import MEMORY_SCALE
from ...node.process.node_main import NEEDS_A_HUMAN, STOPPED
from ...proto.identifiers import BrokerId
from .errors import WorkerError
from .orders import CAUGHT_UP, MAY_REGISTER, log_level_line, settings_line

logger = logging.getLogger(__name__)

_READY: Final = b"READY "


class Workers:
    """Lives on the broker's event loop."""

    def __init__(
        self,
        worker_ids: Sequence[BrokerId],
        properties: Mapping[str, str],
        on_end: Callable[[], None],
        *,
        log_dir_lost: bool = False,
        testing: Path | None = None,
    ) -> None:
        """Prepares the workers. `properties` are the broker's settings. `on_end` is called when a worker has ended."""
        self._ids = worker_ids
        self._properties = properties
        self._on_end = on_end
        self._options = ["--log-dir-lost"] if log_dir_lost else []
        self._options += [] if testing is None else ["--testing", str(testing)]
        self._running: dict[BrokerId, subprocess.Popen[bytes]] = {}
        self._starting = set(worker_ids)
        self._changed = asyncio.Event()
        self._is_stopping = False
        self.behind = set(worker_ids)
        """Those that have not been ready since their start, as when they repair damage."""
        self.failure: WorkerError | None = None
        """The error of the first worker that did not end in order, or ended before it was told to."""

    @property
    def are_serving(self) -> bool:
        """True once each worker has said that it serves clients."""
        return not self._starting

    def start(self) -> None:
        """Starts the processes.

        :raises OSError: the system refuses one
        """
        loop = asyncio.get_running_loop()
        level = logging.getLevelName(logging.getLogger().level)
        for worker_id in self._ids:
            command = [sys.executable, "-P", "-m", "klamm.broker", "--config", "-", "--worker", str(worker_id)]
            command += ["--log-level", level, "--buffer-factor", str(MEMORY_SCALE.factor), *self._options]
            # In a session of its own, Ctrl-C on a terminal reaches only the broker, which passes it on.
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
            self._running[worker_id] = process
            logger.info("worker_started broker=%d pid=%d", worker_id, process.pid)
            threading.Thread(
                target=self._watch, args=(loop, worker_id, process), name=f"worker-{worker_id}", daemon=True
            ).start()
        self._send_to_all(settings_line(self._properties))

    def let_register(self) -> None:
        """Lets the workers register. Call it when the broker has registered."""
        self._send_to_all(MAY_REGISTER)

    def set_log_levels(self, levels: Mapping[str, str | None]) -> None:
        """Passes a change of the broker's log levels on. It does not wait for a worker that has stopped reading."""
        for worker_id, process in self._running.items():
            assert process.stdin is not None
            try:
                os.set_blocking(process.stdin.fileno(), False)
                for name, level in levels.items():
                    os.write(process.stdin.fileno(), log_level_line(name, level))
            except OSError as error:
                logger.warning("worker_log_levels_not_changed broker=%d error=%s", worker_id, error)

    async def wait_until_serving(self) -> None:
        """Waits until all workers serve. It never returns if a worker ends first, which `on_end` reports."""
        while self._starting:
            await self._change()

    def request_stop(self) -> None:
        """Tells all workers to stop in order."""
        self._is_stopping = True
        for process in self._running.values():
            process.terminate()

    async def wait_until_ended(self) -> None:
        """Returns when no process is left."""
        while self._running:
            await self._change()

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    def _send_to_all(self, order: bytes) -> None:
        for process in self._running.values():
            assert process.stdin is not None
            with contextlib.suppress(BrokenPipeError):  # it has ended, which its thread reports
                process.stdin.write(order)
                process.stdin.flush()

    def _watch(self, loop: asyncio.AbstractEventLoop, worker_id: BrokerId, process: subprocess.Popen[bytes]) -> None:
        """Runs in a thread until the process has ended."""
        assert process.stdout is not None
        with process.stdout as lines:
            for line in lines:
                if line.startswith(_READY):
                    loop.call_soon_threadsafe(self._serves, worker_id, line.removeprefix(_READY).decode().strip())
                elif line.strip() == CAUGHT_UP.encode():
                    loop.call_soon_threadsafe(self.behind.discard, worker_id)
        loop.call_soon_threadsafe(self._ended, worker_id, process.wait())

    def _serves(self, worker_id: BrokerId, description: str) -> None:
        logger.info("worker_serves %s", description)
        self._starting.discard(worker_id)
        self._changed.set()

    def _ended(self, worker_id: BrokerId, code: int) -> None:
        orders = self._running.pop(worker_id).stdin
        assert orders is not None
        with contextlib.suppress(BrokenPipeError):
            orders.close()
        # SIGTERM ends a worker at once if it comes before the worker has opened anything.
        in_order = self._is_stopping and code in (STOPPED, -signal.SIGTERM)
        logger.log(logging.INFO if in_order else logging.ERROR, "worker_ended broker=%d exit_code=%d", worker_id, code)
        if not in_order and self.failure is None:
            self.failure = WorkerError(f"its worker {worker_id} {_how(code)}", needs_a_human=code == NEEDS_A_HUMAN)
        self._changed.set()
        self._on_end()


def _how(code: int) -> str:
    if code < 0:
        return f"was killed by signal {-code}"
    if code == STOPPED:
        return "was stopped by somebody else; to stop a broker for good, stop its first process"
    return f"has failed, and said why above (exit code {code})"
