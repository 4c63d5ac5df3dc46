"""A JVM that runs Kafka's command-line tools one after another.

A JVM of its own costs each call more than a second of processor time, and the tool itself takes a small part of that.
`java/tools/ToolServer.java` is that JVM's program.
"""

import atexit
import struct
import subprocess
import threading
from collections.abc import Sequence
from typing import Final

from harness.waiting import WAIT_S

_NUMBER: Final = struct.Struct(">i")


class ToolServer:
    """The JVM that this command starts. It ends with this process."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None
        atexit.register(self.close)

    def run(self, words: Sequence[str], given: str) -> subprocess.CompletedProcess[str]:
        """Runs the class `words[0]` with the other words as its arguments and `given` as its standard input.

        :raises AssertionError: it takes too long, or ends the JVM
        """
        if self._process is None:
            self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        process, timer = self._process, threading.Timer(WAIT_S, self._process.kill)
        assert process.stdin is not None and process.stdout is not None
        timer.start()
        try:
            process.stdin.write(_NUMBER.pack(len(words)) + b"".join(map(_packed, (*words, given))))
            process.stdin.flush()
            code = self._number()
            return subprocess.CompletedProcess(words, code, self._text(), self._text())
        except (OSError, EOFError) as error:
            self.close()
            raise AssertionError(f"{words[0]} took longer than {WAIT_S} s, or ended the JVM") from error
        finally:
            timer.cancel()

    def close(self) -> None:
        """Ends the JVM. The next call of `run` starts another one."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None

    def _number(self) -> int:
        number: int = _NUMBER.unpack(self._read(_NUMBER.size))[0]
        return number

    def _text(self) -> str:
        return self._read(self._number()).decode()

    def _read(self, size: int) -> bytes:
        assert self._process is not None and self._process.stdout is not None
        data = self._process.stdout.read(size)
        if len(data) < size:
            raise EOFError
        return data


def _packed(text: str) -> bytes:
    data = text.encode()
    return _NUMBER.pack(len(data)) + data
