"""What the commands that move partitions share: the option --throttle, and how they print plans and progress."""

import sys
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final

import typer

from ..base.suggested_command import klamm_command
from ..base.units import parse_size_bytes, size_text
from ..base.wording import count_of, id_list
from ..operations.move_plan import MovePlan
from ..operations.moves import MoveProgress, move_partitions
from ..operations.reassignment import target_of
from ..operations.throttle import throttled
from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from .terminal.output import print_json, print_table, say

if TYPE_CHECKING:
    from ..client.admin import Admin

FILE_VERSION: Final = 1
"""The version of the files of kafka-reassign-partitions."""
_INTERRUPTED: Final = 130

Throttle = Annotated[
    str | None,
    typer.Option(
        metavar="50MB", help="How much each broker may send and receive per second for the moves. Default: no limit."
    ),
]


def parse_rate(text: str | None) -> int | None:
    """Reads bytes per second, such as 50MB or 10MiB.

    :raises typer.BadParameter: it has another form, or is 0
    """
    if text is None:
        return None
    try:
        rate = parse_size_bytes(text.strip().lower().removesuffix("/s"))
    except ValueError:
        rate = 0
    if rate < 1:
        raise typer.BadParameter(f"{text!r} must be bytes per second, such as 50MB", param_hint="--throttle")
    return rate


def carry_out(admin: Admin, plan: MovePlan, at_once: int | None = None, bytes_per_second: int | None = None) -> None:
    """Moves the partitions, and reports progress on standard error.

    :raises typer.Exit: after Ctrl-C
    """
    with throttled(admin, plan, bytes_per_second, on_retry=_say_retry, on_not_removed=_say_throttle_stays):
        try:
            move_partitions(admin, plan, _say_progress, at_once)
        except KeyboardInterrupt:
            print(file=sys.stderr)
            say(
                "Stopped. Moves that have begun continue without a throttle, and no others begin. To resume, run the "
                "same command again. To stay with the old replicas instead, run: klamm partitions cancel",
                sys.stderr,
            )
            raise typer.Exit(_INTERRUPTED) from None


def _say_progress(progress: MoveProgress) -> None:
    text = f"{count_of(progress.partitions_left, 'partition')} left to move, {size_text(progress.bytes_left)} to copy"
    say(text, sys.stderr)
    if progress.leaderless:
        say(_advice_for(progress.leaderless), sys.stderr)


def _advice_for(leaderless: Sequence[TopicPartition]) -> str:
    first = f"{leaderless[0].topic}:{leaderless[0].partition}"
    command = klamm_command("partitions elect-leaders --election-type unclean", first)
    return (
        f"{count_of(len(leaderless), 'partition')} cannot move, because no broker with a complete copy is running. "
        "Start that broker again. If it is lost for good, accept the loss of records: "
        f"{command}{' ...' if len(leaderless) > 1 else ''}"
    )


def _say_retry(error: KafkaError) -> None:
    say(f"The throttle cannot be removed yet: {error}", sys.stderr)


def _say_throttle_stays() -> None:
    say(
        "The throttle is still set, and slows down replicas that are not in sync. To remove it, run the same command "
        "again when the cluster is healthy",
        sys.stderr,
    )


def warn_of_unknown_sizes(plan: MovePlan) -> None:
    """Says on standard error if the plan was made without the sizes of partitions."""
    if plan.sizes_error is not None:
        say(f"The plan does not consider the sizes of partitions: {plan.sizes_error}", sys.stderr)


def print_plan(plan: MovePlan, as_json: bool) -> None:
    """Prints tables, or JSON in the format of kafka-reassign-partitions with the bytes that each move copies."""
    warn_of_unknown_sizes(plan)
    if as_json:
        entries = [
            {**name._asdict(), "replicas": replicas, "copied_bytes": plan.copied_bytes(name)}
            for name, replicas in sorted(plan.after.items())
        ]
        print_json({"version": FILE_VERSION, "partitions": entries})
        return
    if not plan.after:
        print("Nothing has to move.")
        return
    rows = [
        (*name, id_list(plan.before[name].replicas), id_list(replicas), size_text(plan.copied_bytes(name)))
        for name, replicas in sorted(plan.after.items())
    ]
    print_table(("topic", "partition", "replicas now", "new replicas", "copies"), rows)
    print_table(("broker", "rack", "replicas", "leaders", "data"), _broker_rows(plan))
    say(f"{count_of(len(plan.after), 'partition')} would change, and {size_text(plan.total_bytes)} be copied.")


def _broker_rows(plan: MovePlan) -> list[tuple[object, ...]]:
    """Returns what each broker holds now and afterwards."""
    brokers = plan.brokers
    counts = [[Counter[int](), Counter[int](), Counter[int]()] for _ in range(2)]
    for name, partition in plan.before.items():
        now = target_of(partition)
        for (held, led, size_bytes), replicas in zip(counts, (now, plan.after.get(name, now)), strict=True):
            held.update(replicas)
            led.update(replicas[:1])
            for broker in replicas:
                size_bytes[broker] += plan.sizes.get(name, 0)
    now_counts, new_counts = counts
    return [
        (
            f"broker-{broker}",
            brokers[broker].rack if broker in brokers else None,
            *(f"{old[broker]} -> {new[broker]}" for old, new in zip(now_counts[:2], new_counts[:2], strict=True)),
            f"{size_text(now_counts[2][broker])} -> {size_text(new_counts[2][broker])}",
        )
        for broker in sorted({*brokers, *now_counts[0], *new_counts[0]})
    ]
