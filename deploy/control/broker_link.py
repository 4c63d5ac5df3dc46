"""The control server's connection to one broker. It sends calls, and a thread reads the broker's messages."""

from __future__ import annotations

import contextlib
import itertools
import json
import socket
import threading
from collections.abc import Iterator
from typing import Any, Final

from ...faults.messages import encode
from ..machine.reaper import process_is_stopped

SEND_SECONDS_MAX: Final = 5.0
_READ_BYTES: Final = 1024 * 1024


class Reply:
    """The answer to a call. A broker that has ended gives neither a result nor an error."""

    def __init__(self) -> None:
        self.is_over = threading.Event()
        self.has_result = False
        self.result: Any = None
        self.error: str | None = None


class BrokerLink:
    """The connection to one broker. One thread reads from it; all other threads must hold the server's lock."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(SEND_SECONDS_MAX)
        self._connection = connection
        self._numbers = itertools.count(1)
        self._replies: dict[int, Reply] = {}
        self.broker_id: int | None = None  # None until the broker has sent its hello message
        self.pid = 0

    @property
    def is_paused(self) -> bool:
        """True while the broker's process is stopped by a signal. It reads its messages when it is resumed."""
        return process_is_stopped(self.pid)

    def read(self) -> Iterator[list[list[Any]]]:
        """Yields the messages that arrive together, until the connection ends."""
        rest = b""
        while True:
            try:
                received = self._connection.recv(_READ_BYTES)
            except TimeoutError:
                continue
            except OSError:
                return
            if not received:
                return
            lines, _, rest = (rest + received).rpartition(b"\n")
            yield json.loads(b"[%b]" % lines.replace(b"\n", b","))

    def send(self, *message: Any) -> None:
        """Sends a message. If that fails, closes the connection; the broker reconnects and gets all faults again."""
        line = encode(*message)
        try:
            self._connection.sendall(line)
        except OSError:
            self.hang_up()

    def call(self, command: str, arguments: dict[str, Any]) -> Reply:
        """Sends a command, and does not wait."""
        number, reply = next(self._numbers), Reply()
        self.send("call", number, command, arguments)
        self._replies[number] = reply
        return reply

    def take_reply(self, number: int, result: Any, error: str | None) -> None:
        reply = self._replies.pop(number)
        reply.has_result, reply.result, reply.error = error is None, result, error
        reply.is_over.set()

    def hang_up(self) -> None:
        """Makes `read` end."""
        with contextlib.suppress(OSError):
            self._connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Closes the connection. Call this after `read` has ended."""
        self._connection.close()
        for reply in self._replies.values():
            reply.is_over.set()
