"""The control server of a cluster that `klamm up --testing` has started, for use from another process."""

import functools
import inspect
import socket
from annotationlib import Format
from collections.abc import Callable
from typing import Any, Final, override

from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenRequest
from ..machine.control_process import command_socket
from ..machine.errors import ClusterStateError, WaitTimeoutError
from ..machine.layout import ClusterLayout
from .remote_messages import ERRORS, decode, encode
from .server import CALL_SECONDS_MAX, ControlServer

METHODS: Final = frozenset(
    name for name, value in vars(ControlServer).items() if callable(value) and not name.startswith("_")
) - {"start", "close", "subscribe"}
"""The methods that run in the control process. `remote_messages.py` must support their arguments and results."""
_SECONDS_MAX: Final = 1e8
"""The longest timeout, because a socket does not accept an infinite one."""


class RemoteControl(ControlServer):
    """Forwards the methods of `ControlServer` to the control process. Any thread may call them.

    Each can also raise ClusterStateError, if the control process is not running.
    """

    def __init__(self, layout: ClusterLayout, folder_option: str = "") -> None:
        """Creates a client for the cluster's control process.

        `folder_option` completes the commands that errors suggest.
        """
        self.path = command_socket(layout)
        self._folder_option = folder_option

    @override
    def start(self) -> None:
        """Does nothing: `klamm up` starts the process."""

    @override
    def close(self) -> None:
        """Does nothing: each call has a connection of its own."""

    @override
    def subscribe(self, on_request: Callable[[SeenRequest], None]) -> Callable[[], None]:
        """Refuses, because a server in another process cannot call back.

        :raises ClusterStateError: always
        """
        raise ClusterStateError("the control server is in another process, which cannot call back; use follow()")

    @override
    def call(
        self,
        command: str,
        arguments: dict[str, Any] | None = None,
        *,
        broker: int | None = None,
        timeout_s: float = CALL_SECONDS_MAX,
    ) -> dict[int, Any]:
        results = self._ask("call", command, arguments, broker=broker, timeout_s=timeout_s)
        return {int(broker): result for broker, result in results.items()}  # JSON has turned the keys into strings

    # --- faults that need somebody to act, such as to kill a broker. Without a kit, the control process does ------

    def add_interruption(self, rule: FaultRule) -> int:
        """Adds a fault whose action the control process carries out, and returns its id."""
        fault_id: int = self._ask("add_interruption", rule)
        return fault_id

    def wait_for_interruption(self, fault_id: int, hits: int, timeout_s: float) -> SeenRequest:
        """Waits like `Fault.wait`, and then until the action is over.

        :raises ClusterStateError: it could not be carried out
        """
        request: SeenRequest = self._ask("wait_for_interruption", fault_id, hits, timeout_s)
        return request

    def end_interruptions(self) -> list[str]:
        """Removes all interruptions, after the actions that have begun are over. Returns the reasons why any of them
        failed.
        """
        problems: list[str] = self._ask("end_interruptions")
        return problems

    def _ask(self, method: str, *arguments: Any, **options: Any) -> Any:
        signature = inspect.signature(getattr(type(self), method), annotation_format=Format.STRING)
        given = signature.bind(self, *arguments, **options).arguments
        timeout_s = min(max(0, given.get("timeout_s", 0)) + 2 * CALL_SECONDS_MAX, _SECONDS_MAX)
        try:
            with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as responses:
                connection.settimeout(timeout_s)
                connection.connect(str(self.path))
                connection.sendall(encode(method, arguments, options))
                line = responses.readline()
        except TimeoutError:
            raise WaitTimeoutError(f"the control process has not answered within {timeout_s:g} s") from None
        except FileNotFoundError, ConnectionError:
            line = b""
        if not line.endswith(b"\n"):
            raise ClusterStateError(f"the test cluster is not running; start it with `klamm up{self._folder_option}`")
        result, error = decode(line)
        if error is not None:
            raise ERRORS.get(error[0], ClusterStateError)(error[1])
        return result


def _forwarded(method: str) -> Callable[..., Any]:
    @functools.wraps(getattr(ControlServer, method))
    def forward(self: RemoteControl, *arguments: Any, **options: Any) -> Any:
        return self._ask(method, *arguments, **options)

    return forward


for _method in METHODS - vars(RemoteControl).keys():
    setattr(RemoteControl, _method, _forwarded(_method))
