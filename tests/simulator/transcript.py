"""The log of a run: one line per event, in simulated time. Two runs of one seed give the same bytes."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulator.machine.loop import SimulatedLoop


class Transcript:
    """The log's lines, oldest first."""

    def __init__(self, loop: SimulatedLoop) -> None:
        self._loop = loop
        self._begin_s = loop.now_s
        self.lines: list[str] = []

    def note(self, event: str) -> None:
        """Adds one line; `event` must have no line break."""
        self.lines.append(f"{self._loop.now_s - self._begin_s:9.4f} {event}")

    @contextmanager
    def attached_to_errors(self) -> Iterator[None]:
        """Adds the log as a note to any error that leaves the context."""
        try:
            yield
        except Exception as error:
            error.add_note(self.text())
            raise

    def text(self) -> str:
        return "\n".join(self.lines) + "\n"
