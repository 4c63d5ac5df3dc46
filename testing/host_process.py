"""The host process: it keeps objects for a test session, outside the interpreter that runs the tests.

A test may hold the GIL for minutes, or replace threads and sockets with those of gevent or eventlet. Whatever serves a
client must therefore run elsewhere, as Kafka does. The test's process needs no thread for this, and only makes calls.

Each call has two pipes of its own, which the caller passes over the socket pair that connects the two processes. So
calls can wait side by side, no other program can make one, and there is no file to remove. Calls and results are
pickled, and travel only through those pipes.

The host ends with the process that started it, even if that is killed. Each of its clusters is then removed by its
reaper (`deploy/machine/reaper.py`).
"""

import atexit
import contextlib
import os
import pickle
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any, BinaryIO, Final, NoReturn, cast

from ..deploy.machine.errors import ClusterStateError, check_operating_system
from .environment import LOGIN_VARIABLE

_SIGN: Final = b"."
"""The byte that carries the pipes of a call, and that confirms their arrival."""
_POLL_SECONDS: Final = 0.2
_OBJECTS: Final[dict[int, object]] = {}
"""The objects that live in this process, if it is a host."""


class HostProcess:
    """Starts a host process, and creates objects in it. Any thread may call it."""

    def __init__(self) -> None:
        """Starts the process, without waiting for it.

        :raises DeployError: clusters cannot run on this operating system
        """
        check_operating_system()
        self._lock = threading.Lock()
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(None)  # in place of the default that a program may have set
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", f"from {__name__} import main; main({os.getpid()})"],
                cwd="/",
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                env={name: value for name, value in os.environ.items() if name != LOGIN_VARIABLE},
                start_new_session=True,  # after Ctrl-C, fixtures still need the cluster to clean up
            )
        atexit.register(self._leave_running)

    def create[**Arguments, T](
        self, kind: Callable[Arguments, T], *arguments: Arguments.args, **options: Arguments.kwargs
    ) -> T:
        """Creates an object in the host, and returns a proxy that has its methods but not its attributes.

        :raises ClusterStateError: the host has ended; the methods of the proxy can raise this too
        """
        key = self._call(_create, partial(kind, *arguments, **options))
        return cast(T, Proxy(partial(self._call, _call_method, key)))

    def close(self) -> None:
        """Ends the process at once."""
        atexit.unregister(self._leave_running)
        self._socket.close()
        self._process.kill()
        self._process.wait()

    def _leave_running(self) -> None:
        """Lets the host serve while Python ends, so that clients which are destroyed last do not report its loss."""
        self._socket.detach()
        self._process.returncode = 0  # or Popen would warn that the process still runs

    def _call(self, function: Callable[..., object], /, *arguments: Any, **options: Any) -> Any:
        __tracebackhide__ = True
        request = pickle.dumps(partial(function, *arguments, **options))
        their_requests, requests = _pipe()
        responses, their_responses = _pipe()
        try:
            with responses:
                with requests:
                    with their_requests, their_responses, self._lock:
                        socket.send_fds(self._socket, [_SIGN], [their_requests.fileno(), their_responses.fileno()])
                        self._socket.recv(1)  # macOS may shut down a descriptor that is closed while it is on its way
                    requests.write(request)
                result, failure = pickle.load(responses)  # noqa: S301  # only our own child has this pipe
        except (OSError, EOFError, pickle.UnpicklingError) as error:
            raise ClusterStateError(f"the process that hosts the cluster does not respond: {error}") from None
        if failure is not None:
            raise _restored(*failure)
        return result


class Proxy:
    """Has every public method. Each passes its own name and its arguments to `call`."""

    def __init__(self, call: Callable[..., object]) -> None:
        self._call = call

    def __getattr__(self, method: str) -> Callable[..., object]:
        if method.startswith("_"):
            raise AttributeError(method)
        return partial(self._call, method)


def _pipe() -> tuple[BinaryIO, BinaryIO]:
    """Returns the end to read from, and the end to write to."""
    reading, writing = os.pipe()
    return open(reading, "rb"), open(writing, "wb")  # the caller closes them


def _restored(kind: type[Exception], arguments: tuple[object, ...], attributes: dict[str, object]) -> Exception:
    """Rebuilds an error. Pickle would call its constructor with its message, which many constructors do not take."""
    error = kind.__new__(kind, *arguments)
    error.args = arguments
    vars(error).update(attributes)
    return error


# --- inside the host ---------------------------------------------------------------------------------------------


def main(owner_pid: int) -> NoReturn:
    """Serves calls until the owner has ended."""
    owner = socket.socket(fileno=sys.stdin.fileno())
    owner.settimeout(_POLL_SECONDS)
    # The socket closes when the owner ends, unless a fork of the owner keeps it open.
    with contextlib.suppress(ConnectionError):
        while os.getppid() == owner_pid:
            try:
                _, descriptors, _, _ = socket.recv_fds(owner, 1, 2)
            except TimeoutError:
                continue
            if not descriptors:
                break
            owner.sendall(_SIGN)
            threading.Thread(target=_respond, args=descriptors, name="klamm-host-call", daemon=True).start()
    os._exit(0)  # without waiting for calls, because the reapers clean up


def _respond(request_descriptor: int, response_descriptor: int) -> None:
    # The caller may have left, as after Ctrl-C.
    with contextlib.suppress(BrokenPipeError), open(response_descriptor, "wb") as responses:
        try:
            with open(request_descriptor, "rb") as requests:
                call = pickle.load(requests)  # noqa: S301  # only the owner can pass a pipe
            response = pickle.dumps((call(), None))
        except Exception as error:  # noqa: BLE001  # the caller gets it
            response = _pickled_error(error)
        responses.write(response)


def _pickled_error(error: Exception) -> bytes:
    try:
        return pickle.dumps((None, (type(error), error.args, vars(error))))
    except pickle.PicklingError, TypeError, AttributeError:
        text = "".join(traceback.format_exception(error))
        return _pickled_error(ClusterStateError(f"the process that hosts the cluster has failed:\n{text}"))


def _create(factory: Callable[[], object]) -> int:
    created = factory()
    _OBJECTS[id(created)] = created
    return id(created)


def _call_method(key: int, method: str, /, *arguments: Any, **options: Any) -> object:
    return getattr(_OBJECTS[key], method)(*arguments, **options)
