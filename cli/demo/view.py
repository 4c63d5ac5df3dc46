"""The output of the failover demo: a live table on a terminal, and otherwise plain lines."""

import sys
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from textwrap import wrap
from typing import TYPE_CHECKING, Final, Literal, Protocol

from ...base.escaping import for_styles

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.live import Live

    from ...proto.broker_pb2 import PartitionDescription

type EventKind = Literal["info", "fault", "recovery"]
"""What an event means for the cluster, which gives its color."""
EVENT_STYLES: Final[dict[EventKind, str]] = {"info": "", "fault": "bold red", "recovery": "green"}
EVENTS_KEPT: Final = 100
CHANGE_SHOWN_SECONDS: Final = 4.0
"""A new leader is highlighted for this long."""
PLAIN_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The numbers to show at one moment."""

    total: int
    sent: int
    acked: int
    consumed: int
    partitions: tuple[PartitionDescription, ...]
    high_watermarks: dict[int, int]


class View(Protocol):
    """Shows the progress of the demo. `event` can be called from any thread."""

    def __enter__(self) -> View: ...
    def __exit__(self, *_: object) -> None: ...
    def event(self, text: str, kind: EventKind = "info") -> None:
        """Shows an event."""

    def show(self, snapshot: Snapshot) -> None:
        """Shows the current numbers."""


class Rates:
    """Computes rates per second between two calls."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._began = self._last = clock()
        self._counts = (0, 0)

    @property
    def elapsed(self) -> float:
        """The seconds since the start."""
        return self._clock() - self._began

    def since_last(self, acked: int, consumed: int) -> tuple[int, int]:
        """Returns the acknowledged and consumed records per second since the last call."""
        now = self._clock()
        seconds = max(now - self._last, 1e-9)
        rates = round((acked - self._counts[0]) / seconds), round((consumed - self._counts[1]) / seconds)
        self._last = now
        self._counts = (acked, consumed)
        return rates


class PlainView:
    """Prints a line every two seconds and for each event."""

    def __init__(self) -> None:
        self._rates = Rates()
        self._next = PLAIN_SECONDS

    def __enter__(self) -> PlainView:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def event(self, text: str, kind: EventKind = "info") -> None:
        """Prints the event with the time."""
        print(f"{self._rates.elapsed:6.1f} s  {text}", flush=True)

    def show(self, snapshot: Snapshot) -> None:
        """Prints a line if two seconds have passed since the last one."""
        if self._rates.elapsed < self._next:
            return
        self._next = self._rates.elapsed + PLAIN_SECONDS
        acked, consumed = self._rates.since_last(snapshot.acked, snapshot.consumed)
        leaders = ",".join(str(partition.leader_id) for partition in snapshot.partitions)
        in_sync = ",".join(str(len(partition.isr)) for partition in snapshot.partitions)
        self.event(
            f"acked {snapshot.acked:,} of {snapshot.total:,} ({acked:,}/s), consumed {snapshot.consumed:,} "
            f"({consumed:,}/s), leaders {leaders}, in sync {in_sync}"
        )


class LiveView:
    """A table and the latest events, which are updated several times per second and fit a terminal of 80 x 24."""

    def __init__(self, console: Console | None = None) -> None:
        self._rates = Rates()
        self._events: deque[tuple[str, EventKind]] = deque(maxlen=EVENTS_KEPT)
        self._console = console
        self._live: Live | None = None
        self._shown: tuple[Snapshot, int, int] | None = None  # with the acknowledged and consumed records per second
        self._leaders: dict[int, tuple[int, float]] = {}  # by partition, and since when

    def __enter__(self) -> LiveView:
        from rich.console import Console
        from rich.live import Live

        console = self._console or Console(file=for_styles(sys.stdout))
        self._live = Live(console=console, refresh_per_second=8)
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._live is not None:
            self._live.stop()

    def event(self, text: str, kind: EventKind = "info") -> None:
        """Shows the latest events below the table."""
        self._events.append((f"{self._rates.elapsed:6.1f} s  {text}", kind))
        self._draw()

    def show(self, snapshot: Snapshot) -> None:
        """Updates the table."""
        self._shown = (snapshot, *self._rates.since_last(snapshot.acked, snapshot.consumed))
        for partition in snapshot.partitions:
            known = self._leaders.get(partition.partition)
            if known is None:
                self._leaders[partition.partition] = (partition.leader_id, -CHANGE_SHOWN_SECONDS)
            elif known[0] != partition.leader_id:
                self._leaders[partition.partition] = (partition.leader_id, self._rates.elapsed)
        self._draw()

    def _draw(self) -> None:
        if self._live is not None and self._shown is not None:
            width, height = self._live.console.size
            self._live.update(self._render(*self._shown, width=width, height=height), refresh=True)

    def _render(self, snapshot: Snapshot, acked: int, consumed: int, *, width: int, height: int) -> RenderableType:
        from rich.console import Group
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        counts = (
            f"acked {snapshot.acked:,} of {snapshot.total:,}, {acked:,}/s (slowed down)   "
            f"consumed {snapshot.consumed:,}, {consumed:,}/s"
        )
        bar = Table.grid()  # without a grid, the bar would not end its line
        done = ProgressBar(total=snapshot.total, completed=snapshot.acked, width=min(80, width), complete_style="green")
        bar.add_row(done)
        # The table has a header and a rule. The numbers, a bar and two empty lines follow. The cursor needs a line.
        free = height - len(snapshot.partitions) - 7
        events = [Text(text, EVENT_STYLES[kind]) for text, kind in _newest(self._events, width, free)]
        numbers = Text(counts, no_wrap=True, overflow="ellipsis")
        return Group(self._table(snapshot), Text(), numbers, bar, Text(), *events)

    def _table(self, snapshot: Snapshot) -> RenderableType:
        from rich import box
        from rich.table import Table
        from rich.text import Text

        columns = ("partition", "leader", "epoch", "in sync", "out of sync", "high watermark")
        table = Table(*columns, box=box.SIMPLE_HEAD, show_edge=False)
        for partition in snapshot.partitions:
            leader, since = self._leaders[partition.partition]
            is_new = self._rates.elapsed - since < CHANGE_SHOWN_SECONDS
            behind = [broker for broker in partition.replicas if broker not in partition.isr]
            high_watermark = snapshot.high_watermarks.get(partition.partition)
            table.add_row(
                str(partition.partition),
                Text(f"broker-{leader}", "bold green" if is_new else "") if leader >= 0 else Text("none", "bold red"),
                Text(str(partition.leader_epoch), "bold green" if is_new else ""),
                _ids(partition.isr),
                Text(_ids(behind), "bold red"),
                "-" if high_watermark is None else f"{high_watermark:,}",
            )
        return table


def _newest(events: Iterable[tuple[str, EventKind]], width: int, lines_max: int) -> list[tuple[str, EventKind]]:
    """Returns the latest lines of the events. A long event has several."""
    lines = [(line, kind) for text, kind in events for line in wrap(text, width, subsequent_indent=" " * 10)]
    return lines[-max(1, lines_max) :]


def _ids(brokers: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(brokers)))
