"""Formats the statistics of a history for the report. Pure."""

from collections import Counter

from campaigns.history.copying import Ending
from campaigns.history.endings import ALL
from campaigns.history.history import Outcome
from campaigns.history.statistics import Gap, Statistics

_SECOND_NS = 1_000_000_000


def as_text(statistics: Statistics, partitions: list[str]) -> str:
    """`partitions` has the name of each partition, by its number in the history."""
    return "\n".join(
        [
            *_operations(statistics),
            "",
            *_transactions(statistics),
            "",
            *_records(statistics, partitions),
        ]
    )


def _operations(statistics: Statistics) -> list[str]:
    by_kind: dict[str, Counter[Outcome]] = {}
    for (client, kind, outcome), count in statistics.operations.items():
        for name in (kind, f"{kind}, {client}"):
            by_kind.setdefault(name, Counter())[outcome] += count
    lines = [f"{'operations':44} {'ok':>8} {'failed':>8} {'unknown':>8} {'all':>8}"]
    lines += [_outcome_line(name, outcomes) for name, outcomes in sorted(by_kind.items())]
    kinds = [outcomes for name, outcomes in by_kind.items() if "," not in name]
    return [*lines, _outcome_line("all", sum(kinds, Counter()))]


def _transactions(statistics: Statistics) -> list[str]:
    """Counts the endings of the transactions that were open during each kind of fault."""
    lines = [f"{'transactions that were open during':44}{''.join(f'{ending:>10}' for ending in Ending)}"]
    for kind, endings in sorted(statistics.endings.items(), key=lambda item: (item[0] == ALL, item[0])):
        lines.append(f"  {kind:42}{''.join(f'{endings[ending]:10}' for ending in Ending)}")
    return lines


def _records(statistics: Statistics, partitions: list[str]) -> list[str]:
    sent = statistics.sent
    lines = [
        f"records sent {sent.total()}: acked {sent['ok']}, failed {sent['failed']}, unknown {sent['unknown']}",
        f"records polled {statistics.polled}, acked and never polled {statistics.unseen}",
        f"processes of the history {statistics.processes}",
    ]
    if statistics.revocations:
        lines.append(
            f"Write permission revoked {statistics.revocations} times, records refused for that {statistics.refused}"
        )
    if statistics.longest_gap is not None:
        lines.append(f"longest time without any ack {_seconds(statistics.longest_gap)}")
    if statistics.longest_gaps:
        worst = max(statistics.longest_gaps.values(), key=lambda gap: gap.length_ns)
        name = "" if worst.partition is None else f" ({partitions[worst.partition]})"
        lines.append(f"longest time without an ack of one partition {_seconds(worst)}{name}")
    if statistics.worst_lag is not None:
        lines.append(f"worst lag of a consumer that had caught up {statistics.worst_lag.lag_ns / _SECOND_NS:.1f} s")
    return lines


def _seconds(gap: Gap) -> str:
    return f"{gap.length_ns / _SECOND_NS:.1f} s"


def _outcome_line(name: str, outcomes: Counter[Outcome]) -> str:
    counts = f"{outcomes['ok']:8} {outcomes['failed']:8} {outcomes['unknown']:8} {outcomes.total():8}"
    return f"  {name:42} {counts}"
