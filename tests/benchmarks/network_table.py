"""The table of docs/operations/network-faults.md: its words, and where each figure comes from."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final, NamedTuple

from benchmarks.network_faults import COPY, RATE, READ, TUNED, UNRECOVERED, WRITE
from benchmarks.results import KAFKA, KLAMM, RowResult
from harness.network.clients import CONFLUENT, SDK

HEAD: Final = (
    "fault",
    "what clients see",
    "Klamm, SDK",
    "Klamm, confluent-kafka",
    "Kafka, confluent-kafka",
    "settings that help",
)
_COLUMNS: Final = ((KLAMM, SDK), (KLAMM, CONFLUENT), (KAFKA, CONFLUENT))
_SIDE_NAMES: Final = {KLAMM: "Klamm", KAFKA: "Kafka"}
_GAIN_MIN: Final = 1.5
_SAVED_SECONDS_MIN: Final = 5
"""Settings are named only if they gain this factor, and shorten a wait by this time. Less than that can be chance."""


class Line(NamedTuple):
    """The name of a fault in `network_faults.SETUPS`, and the text of its first two cells."""

    fault: str
    title: str
    effect: str


WAITS: Final = (
    Line("machine vanishes", "A broker's machine vanishes", "Its partitions wait for new leaders."),
    Line("active machine vanishes", "The machine of the active controller vanishes", "They wait for an election too."),
    Line("outage", "The nodes lose each other for 4 s", "All writes wait."),
    Line("flapping", "A node's link goes down and up every 3 s", "Writes wait again and again."),
    Line("firewall", "A firewall forgets all connections between nodes", "All writes wait for new connections."),
    Line("link to the controller", "A node loses its link to the active controller", "Its partitions move."),
    Line("link between others", "The link between two other nodes breaks", "Writes wait until a follower is dropped."),
    Line("half-connected controller", "The active controller loses two of three brokers", "Writes can stop."),
    Line("leader without followers", "A leader loses its followers", "Its partitions take no writes."),
    Line(
        "isolated node",
        "A node is cut from all other nodes, but clients still reach it",
        "Its readers, and some writers, wait until it disconnects them.",
    ),
    Line("large packets", "A broker loses its large packets, as with a wrong MTU", "Its partitions take no writes."),
    Line("5 % loss", "All links lose 5 % of their packets, at 80 ms", "Some records are late."),
    Line("20 % loss", "The links between nodes lose 20 %", "Many records are late."),
    Line("clean restart", "A node restarts cleanly, at 80 ms", "Its partitions pause while they move."),
    Line("catching up", "A node catches up on 96 MB at 25 Mbit/s", "Other topics share the link."),
    Line("move", "96 MB move to a broker at 25 Mbit/s", "Other topics share the link."),
)
NARROW_LINK: Final = Line(
    "narrow link", "A consumer has a backlog and 6 Mbit/s", "It reads at this rate in the first 30 s."
)
LONG_LINK: Final = Line(
    "long link", "A node catches up at 80 ms, with 8 MiB buffers", "Nothing; it copies at this rate."
)


def lines(result: RowResult) -> Iterator[Sequence[str]]:
    """Yields the cells of each line. :raises KeyError: a figure has not been measured."""

    def value(fault: str, figure: str, side: str) -> float:
        return median(result.figures[f"{fault}: {figure}"][side])

    def wait(fault: str, side: str, client: str, figure: str) -> str:
        is_unrecovered = side in result.figures.get(f"{fault}: {client}, {figure}, {UNRECOVERED}", {})
        seconds = value(fault, f"{client}, {figure}", side)
        return f"**>{seconds:.0f}**" if is_unrecovered else f"{seconds:.{0 if seconds >= 10 else 1}f}"

    def waits(fault: str, side: str, client: str) -> str:
        return f"{wait(fault, side, client, WRITE)} / {wait(fault, side, client, READ)} s"

    def do_timeouts_help(fault: str, side: str) -> bool:
        pairs = [
            [value(fault, f"{client}, {figure}", side) for client in (CONFLUENT, TUNED)] for figure in (WRITE, READ)
        ]
        return any(usual > _GAIN_MIN * tuned and usual > tuned + _SAVED_SECONDS_MIN for usual, tuned in pairs)

    def rate(side: str, client: str) -> float:
        return value(NARROW_LINK.fault, f"{client}, {RATE}", side)

    for fault, title, effect in WAITS:
        if f"{fault}: {COPY}" in result.figures:
            times = [f"{value(fault, COPY, side):.0f} s on {name}" for side, name in _SIDE_NAMES.items()]
            effect += f" The copy takes {' and '.join(times)}."
        tuned = {side: waits(fault, side, TUNED) for side in _SIDE_NAMES if do_timeouts_help(fault, side)}
        yield title, effect, *(waits(fault, *column) for column in _COLUMNS), _settings("short timeouts", tuned)

    helped = [side for side in _SIDE_NAMES if rate(side, TUNED) > _GAIN_MIN * rate(side, CONFLUENT)]
    tuned = {side: f"{rate(side, TUNED):.1f} Mbit/s" for side in helped}
    rates = [f"{rate(*column):.1f} Mbit/s" for column in _COLUMNS]
    yield NARROW_LINK.title, NARROW_LINK.effect, *rates, _settings("small fetches", tuned)

    rates = [f"{value(LONG_LINK.fault, RATE, side):.0f} MB/s" for side, _ in _COLUMNS]
    yield LONG_LINK.title, LONG_LINK.effect, *rates, ""


def _settings(name: str, figures_by_side: dict[str, str]) -> str:
    figures = [f"{figure} on {_SIDE_NAMES[side]}" for side, figure in figures_by_side.items()]
    return f"{name}: {', '.join(figures)}" if figures else ""
