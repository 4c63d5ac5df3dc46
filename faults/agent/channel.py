"""The connection from a broker or registry to the control server. The node keeps serving without it, and reconnects
when the server is back.
"""

import asyncio
import json
import logging
import os
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from ...base.background import keep_running
from ...transport.cancellation import end_tasks
from ...transport.local_sockets import SEND_BUFFER_BYTES
from ..messages import encode

logger = logging.getLogger(__name__)

RETRY_SECONDS: Final = 0.1
FIRST_MESSAGE_SECONDS_MAX: Final = 5.0
UNSENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""The connection is closed if the server leaves more than this unread, for example because a debugger has stopped it.
"""
_LINE_BYTES_MAX: Final = 16 * 1024 * 1024


class Channel:
    """The connection to the control server. Use it only on the node's event loop."""

    def __init__(
        self, path: Path, broker_id: int, on_message: Callable[[list[Any]], None], on_lost: Callable[[], None]
    ) -> None:
        self._path = path
        self._broker_id = broker_id
        self._on_message = on_message
        self._on_lost = on_lost
        self._writer: asyncio.StreamWriter | None = None
        self._task: asyncio.Task[None] | None = None
        self._has_tried = asyncio.Event()

    async def start(self) -> None:
        """Returns when the server has sent its first message, or is found to be absent."""
        self._task = keep_running(self._run, name="control-channel")
        try:
            await asyncio.wait_for(self._has_tried.wait(), FIRST_MESSAGE_SECONDS_MAX)
        except TimeoutError:
            logger.warning("control_server_silent socket=%s", self._path)

    async def stop(self) -> None:
        if self._task is not None:
            await end_tasks(self._task)

    def send(self, *message: Any) -> None:
        """Writes at once, so that the server has the message even if the broker is killed next."""
        if self._writer is None or self._writer.is_closing():
            return
        self._writer.write(encode(*message))
        if self._writer.transport.get_write_buffer_size() > UNSENT_BYTES_MAX:
            self._writer.transport.abort()

    async def _run(self) -> None:
        while True:
            try:
                await self._read_messages()
            except OSError as error:
                if not self._has_tried.is_set():
                    logger.warning("control_server_absent socket=%s error=%s", self._path, error)
            self._has_tried.set()
            await asyncio.sleep(RETRY_SECONDS)

    async def _read_messages(self) -> None:
        if sys.platform == "win32":
            raise OSError("Windows has no such sockets")
        if self._path.stat().st_uid != os.geteuid():
            raise PermissionError("the socket belongs to another user")
        reader, writer = await asyncio.open_unix_connection(str(self._path), limit=_LINE_BYTES_MAX)
        # The server reads in intervals, and macOS would take only 8 KB between two of them.
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        self._writer = writer
        try:
            self.send("hello", self._broker_id, os.getpid())
            while (line := await reader.readline()).endswith(b"\n"):
                self._on_message(json.loads(line))
                self._has_tried.set()
        finally:
            self._writer = None
            writer.close()
            self._on_lost()
