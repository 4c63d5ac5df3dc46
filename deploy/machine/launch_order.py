"""The messages between a program and its launcher (`klamm.deploy.node.launcher`).

An order goes through a socket: which node to start, with which arguments, folder, environment and files. The node's
status comes back through its own pipe, one line for each change: first "started PID START_TIME" or "refused REASON",
and at the end "ended EXIT_CODE".
"""

import json
import os
import socket
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self

STARTED: Final = "started"
REFUSED: Final = "refused"
ENDED: Final = "ended"

_LENGTH: Final = struct.Struct("!I")
_BYTES_MAX: Final = 16 * 1024 * 1024
"""Linux accepts arguments and environments of a quarter of the stack, usually 2 MB."""
_DESCRIPTORS: Final = 3


@dataclass(frozen=True, slots=True)
class LaunchOrder:
    """A node to start. `command` is the command line that would start it without a launcher."""

    command: Sequence[str]
    folder: str
    environment: Mapping[str, str]

    def send(self, launcher: socket.socket, *, stdout: int, stderr: int, status_fd: int) -> None:
        """Sends the order with the descriptors that the node writes to.

        :raises OSError: the launcher has ended
        """
        text = json.dumps(
            {"command": self.command, "folder": self.folder, "environment": dict(self.environment)}
        ).encode()
        socket.send_fds(launcher, [_LENGTH.pack(len(text))], [stdout, stderr, status_fd])
        launcher.sendall(text)

    @classmethod
    def receive(cls, owner: socket.socket) -> tuple[Self, tuple[int, int, int]] | None:
        """Returns the next order with its descriptors, or None if there will be no more."""
        header, descriptors, _, _ = socket.recv_fds(owner, _LENGTH.size, _DESCRIPTORS)
        text = _receive_text(owner, header)
        if text is None or len(descriptors) != _DESCRIPTORS:
            for descriptor in descriptors:
                os.close(descriptor)
            return None
        stdout, stderr, status_fd = descriptors
        return cls(**json.loads(text)), (stdout, stderr, status_fd)


def _receive_text(owner: socket.socket, header: bytes) -> bytes | None:
    if len(header) < _LENGTH.size or (length := _LENGTH.unpack(header)[0]) > _BYTES_MAX:
        return None
    text = bytearray()
    while len(text) < length:
        part = owner.recv(length - len(text))
        if not part:
            return None
        text += part
    return bytes(text)


def write_status(status_fd: int, kind: str, what: object) -> bool:
    """Writes a line to the status pipe. Returns False if nobody can read it any more."""
    try:
        os.write(status_fd, f"{kind} {what}\n".encode())
    except BrokenPipeError:
        return False
    return True
