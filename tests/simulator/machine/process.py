"""One incarnation of a node's process. When it is killed, everything that runs in its context stops at once.

A context variable names the process. Tasks, timers and callbacks inherit it from their creator, so the loop knows their
owner. The tasks of a killed process never run again, not even their `finally`.
"""

import contextvars
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from simulator.machine.network import End

current_process: Final[contextvars.ContextVar[Process | None]] = contextvars.ContextVar("process", default=None)


class Process:
    """Runs until `alive` is False. While it is `paused` (SIGSTOP), due callbacks wait in `held`."""

    def __init__(self, name: str, host: str) -> None:
        """`host` is its address in the simulated network."""
        self.name: Final = name
        self.host: Final = host
        self.alive = True
        self.paused = False
        self.has_run = True  # since the oracles last looked at it
        self.wall_offset_ms = 0  # offset of its wall clock from the simulated time
        self.held: list[Any] = []
        self.ends: dict[End, None] = {}  # its open connections
        self.ports: set[int] = set()
        self.next_port = 40_000
        self.context: Final = contextvars.copy_context()
        self.context.run(current_process.set, self)

    def run(self, call: Callable[..., Any], *args: Any) -> Any:
        """Calls a function in the context of this process."""
        self.has_run = True
        return contextvars.Context.run(self.context.copy(), call, *args)

    def __repr__(self) -> str:
        return self.name
