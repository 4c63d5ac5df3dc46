"""The socket that the brokers of a test cluster connect to, and the calls that the control server sends to them.

It uses threads and no event loop: a test may run a loop of its own, or stop the clock that a loop would read.
"""

import contextlib
import itertools
import json
import selectors
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from ...faults.messages import ADVANCES_FILE, encode
from ...transport.node_network import SocketDirectoryError, make_private
from ..machine.errors import ClusterStateError, WaitTimeoutError
from ..machine.reaper import process_is_stopped

POLL_SECONDS: Final = 0.05
"""How often a waiting call checks whether its broker was paused."""
REST_SECONDS: Final = 0.02
"""The pause between reads while nobody waits for a message. Each read interrupts the test's own threads."""
SEND_SECONDS_MAX: Final = 5.0
_READ_BYTES: Final = 1024 * 1024


class BrokerLinks:
    """The connections to all brokers.

    `on_message` and `on_lost` are called with `lock` held, from the thread that reads the broker's link.
    """

    def __init__(
        self,
        path: Path,
        on_message: Callable[[BrokerLink, list[Any]], None],
        on_lost: Callable[[BrokerLink], None],
        is_urgent: Callable[[], bool],
    ) -> None:
        """Prepares the links, without listening yet.

        `is_urgent` says whether messages must be read at once, although no call waits.
        """
        self._path = path
        mutex = threading.RLock()
        self.lock = threading.Condition(mutex)
        """This condition is notified after each message."""
        self._on_message = on_message
        self._on_lost = on_lost
        self._is_urgent = is_urgent
        self._listener: tuple[socket.socket, threading.Thread] | None = None
        self._readers: dict[BrokerLink, threading.Thread] = {}
        self._wake = threading.Condition(mutex)
        self._waiting_calls = 0

    def start(self) -> None:
        """Starts listening. Does nothing if it is already listening.

        :raises ClusterStateError: the socket cannot be made
        """
        if self._listener is not None and self._path.is_socket():
            return
        self._stop_listening()
        try:
            make_private(self._path.parent)
            self._path.unlink(missing_ok=True)
            listener = socket.socket(socket.AF_UNIX)
            with contextlib.ExitStack() as on_failure:
                on_failure.callback(listener.close)
                listener.bind(str(self._path))
                listener.listen()
                on_failure.pop_all()
        except (OSError, SocketDirectoryError) as error:
            raise ClusterStateError(f"cannot listen at {self._path}: {error}") from error
        stop, stopper = socket.socketpair()
        thread = threading.Thread(target=self._accept, args=(listener, stop), name="klamm-control", daemon=True)
        self._listener = stopper, thread
        thread.start()

    def close(self) -> None:
        if self._listener is not None:
            self._stop_listening()
            self._path.unlink(missing_ok=True)
            self._path.with_name(ADVANCES_FILE).unlink(missing_ok=True)
            with contextlib.suppress(OSError):  # the directory may also contain the sockets of the nodes
                self._path.parent.rmdir()
        with self.lock:
            readers = dict(self._readers)
            for link in readers:
                link.hang_up()
            self._wake.notify_all()
        for thread in readers.values():
            thread.join()

    def _stop_listening(self) -> None:
        if self._listener is not None:
            (stopper, thread), self._listener = self._listener, None
            with stopper:
                stopper.send(b"x")  # closing is not enough if a fork of this process has it open too
                thread.join()

    def connected(self) -> list[BrokerLink]:
        """Returns the links of the connected brokers. The caller must hold the lock."""
        return [link for link in self._readers if link.broker_id is not None]

    def wait(self, command: str, replies: Mapping[BrokerLink, Reply], timeout_s: float) -> dict[int, Any]:
        """Waits for the results of a call, and leaves out brokers that end or are paused. The caller must not hold the
        lock.

        :raises ClusterStateError: the command has failed
        :raises WaitTimeoutError: a broker has not answered
        """
        with self.lock:
            self._waiting_calls += 1
            self._wake.notify_all()
        try:
            for link, reply in replies.items():
                _wait_for(link, reply, command, timeout_s)
        finally:
            with self.lock:
                self._waiting_calls -= 1
        return {link.broker_id or 0: reply.result for link, reply in replies.items() if reply.has_result}

    def _accept(self, listener: socket.socket, stop: socket.socket) -> None:
        with listener, stop, selectors.DefaultSelector() as selector:
            selector.register(listener, selectors.EVENT_READ)
            selector.register(stop, selectors.EVENT_READ)
            while all(key.fileobj is listener for key, _ in selector.select()):
                link = BrokerLink(listener.accept()[0])
                thread = threading.Thread(target=self._read, args=(link,), name="klamm-control-link", daemon=True)
                with self.lock:
                    self._readers[link] = thread
                    thread.start()

    def _read(self, link: BrokerLink) -> None:
        try:
            for messages in link.read():
                with self.lock:
                    for message in messages:
                        self._on_message(link, message)
                    self.lock.notify_all()
                    if not self._waiting_calls and not self._is_urgent() and self._listener is not None:
                        self._wake.wait(REST_SECONDS)
        finally:
            with self.lock:
                del self._readers[link]
                link.close()
                self._on_lost(link)
                self.lock.notify_all()


def _wait_for(link: BrokerLink, reply: Reply, command: str, timeout_s: float) -> None:
    for _ in range(max(1, round(timeout_s / POLL_SECONDS))):
        if reply.is_over.wait(POLL_SECONDS):
            if reply.error is not None:
                raise ClusterStateError(f"broker {link.broker_id}: {reply.error}")
            return
        if link.is_paused:
            return
    raise WaitTimeoutError(f"broker {link.broker_id} has not answered the command {command} within {timeout_s:g} s")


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
        number = next(self._numbers)
        reply = Reply()
        self.send("call", number, command, arguments)
        self._replies[number] = reply
        return reply

    def take_reply(self, number: int, result: Any, error: str | None) -> None:
        reply = self._replies.pop(number)
        reply.has_result = error is None
        reply.result = result
        reply.error = error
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
