"""Implements `klamm transactions ...`."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any, Final

import typer

from ...client.admin import Admin
from ...client.operations.wording import did_you_mean
from ...client.structs import OpenTransaction, TransactionDescription
from ...proto.errors import KafkaError, TransactionalIdNotFoundError
from ...proto.identifiers import TopicPartition
from ..terminal.output import connected_admin, print_json, print_table, say, without_empty_columns

_STATES: Final = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead")


def parse_state(text: str) -> str:
    """Returns Kafka's name for the state of a transaction. :raises typer.BadParameter: there is no such state"""
    for state in _STATES:
        if state.lower() == text.lower():
            return state
    raise typer.BadParameter(f"{text!r} must be one of {', '.join(_STATES)}", param_hint="--state")


def list_all(bootstrap_servers: str | None, states: list[str], older_than_s: float, as_json: bool) -> None:
    """Prints the transactional ids."""
    with connected_admin(bootstrap_servers) as admin:
        found = admin.list_transactions(states, duration_filter_ms=int(older_than_s * 1000))
    if as_json:
        print_json([entry._asdict() for entry in found])
    elif found:
        print_table(("transactional id", "producer id", "state"), found)
    else:
        print("There are no transactions like this." if states or older_than_s else "There are no transactional ids.")


def describe(bootstrap_servers: str | None, transactional_ids: list[str], as_json: bool) -> None:
    """Prints transactional ids with all that is known about them."""
    with connected_admin(bootstrap_servers) as admin, _suggesting(admin, transactional_ids):
        found = list(admin.describe_transactions(transactional_ids).values())
    if as_json:
        print_json([_document(entry) for entry in found])
        return
    for entry in found:
        print(f"transactional id {entry.transactional_id}   {entry.state}")
        row = (
            _time(entry.transaction_start_time_ms),
            f"{entry.transaction_timeout_ms / 1000:g} s",
            entry.producer_id,
            entry.producer_epoch,
            entry.client_id or None,
            entry.client_host or None,
            entry.coordinator,
            ", ".join(f"{topic}:{number}" for topic, number in entry.topic_partitions) or None,
        )
        columns = ("open since", "timeout", "producer id", "epoch", "client id", "host", "coordinator", "partitions")
        print_table(*without_empty_columns(columns, [row], ("open since", "client id", "host", "partitions")))


def find_hanging(bootstrap_servers: str | None, older_than_s: float, as_json: bool) -> None:
    """Prints the transactions that keep readers of committed records waiting."""
    before_ms = time.time() * 1000 - older_than_s * 1000
    with connected_admin(bootstrap_servers) as admin:
        found = [entry for entry in admin.list_open_transactions() if entry.since_ms <= before_ms]
    if as_json:
        print_json([_open_document(entry) for entry in found])
        return
    if not found:
        print(f"No transaction has been open for more than {older_than_s:g} s.")
        return
    columns = ("topic", "partition", "first offset", "records waiting", "open since", "transactional id", "client id")
    print_table((*columns, "host", "producer id", "state"), [_open_row(entry) for entry in found])
    if hanging := [entry for entry in found if entry.is_hanging]:
        (topic, number), producer_id = hanging[0].topic_partition, hanging[0].producer.producer_id
        say(
            "A transaction that hangs stays open until you abort it: "
            f"klamm transactions abort --topic {topic} --partition {number} --producer-id {producer_id}"
        )
    if any(entry.is_hidden for entry in found):
        say("You may not see whose the hidden ones are: that takes the right to describe all transactional ids.")
    owned = [entry.transaction for entry in found if entry.transaction is not None]
    if abortable := [owner.transactional_id for owner in owned if not _ends(owner)]:
        say(f"Brokers abort open ones when they time out. To do it now: klamm transactions abort {abortable[0]}")
    if any(map(_ends, owned)):
        say("One that ends is decided, and waits for its partitions. To see what is wrong there: klamm status")


def _ends(owner: TransactionDescription) -> bool:
    """True if the transaction is committed or aborted, and not all of its partitions know."""
    return owner.state.startswith("Prepare")


def _open_row(entry: OpenTransaction) -> tuple[object, ...]:
    owner = entry.transaction
    return (
        *entry.topic_partition,
        entry.start_offset,
        max(0, entry.high_watermark - entry.start_offset),
        _time(entry.since_ms),
        None if owner is None else owner.transactional_id,
        None if owner is None else owner.client_id or None,
        None if owner is None else owner.client_host or None,
        entry.producer.producer_id,
        _state(entry),
    )


def _state(entry: OpenTransaction) -> str:
    if entry.transaction is None:
        return "hidden" if entry.is_hidden else "hangs"
    return "ends" if _ends(entry.transaction) else "open"


def abort(bootstrap_servers: str | None, transactional_ids: list[str]) -> None:
    """Aborts the open transactions of these ids, and fences their producers."""
    with connected_admin(bootstrap_servers) as admin, _suggesting(admin, transactional_ids):
        admin.describe_transactions(transactional_ids)  # the next step would create a missing one
        admin.fence_producers(transactional_ids)
    for name in transactional_ids:
        say(f"Transactional id {name} has no open transaction any more. Its producer was stopped.")


def abort_hanging(bootstrap_servers: str | None, topic: str, partition: int, producer_id: int) -> None:
    """Aborts a transaction in one partition. :raises KafkaError: it does not hang there"""
    where = TopicPartition(topic, partition)
    with connected_admin(bootstrap_servers) as admin:
        for entry in admin.list_open_transactions():
            if entry.topic_partition == where and entry.producer.producer_id == producer_id:
                break
        else:
            raise KafkaError(f"producer {producer_id} has no open transaction in {where}")
        if entry.transaction is not None:
            name = entry.transaction.transactional_id
            raise KafkaError(
                f"the transaction belongs to transactional id {name!r} and may have other partitions; abort all of it "
                f"with: klamm transactions abort {name}"
            )
        if entry.is_hidden:
            raise KafkaError(
                f"the transaction in {where} may belong to somebody: only users who may describe all transactional ids "
                "can abort it"
            )
        admin.abort_transaction(entry.abort_spec)
    say(f"Aborted the transaction of producer {producer_id} in {where}.")


@contextmanager
def _suggesting(admin: Admin, names: list[str]) -> Iterator[None]:
    """Names the transactional id that does not exist, and a similar one that does."""
    try:
        yield
    except TransactionalIdNotFoundError:
        known = {entry.transactional_id for entry in admin.list_transactions()}
        for name in names:
            if name not in known:
                message = f"transactional id {name!r} does not exist{did_you_mean(name, known)}"
                raise TransactionalIdNotFoundError(message) from None
        raise


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")


def _document(entry: TransactionDescription) -> dict[str, Any]:
    return {**entry._asdict(), "topic_partitions": [partition._asdict() for partition in entry.topic_partitions]}


def _open_document(entry: OpenTransaction) -> dict[str, Any]:
    return {
        **entry.topic_partition._asdict(),
        "start_offset": entry.start_offset,
        "last_stable_offset": entry.last_stable_offset,
        "high_watermark": entry.high_watermark,
        "since_ms": entry.since_ms,
        "is_hanging": entry.is_hanging,
        "is_hidden": entry.is_hidden,
        "producer": entry.producer._asdict(),
        "transaction": None if entry.transaction is None else _document(entry.transaction),
    }
