"""Transactions: which are open, which consumers wait for them, and how to abort them. As `klamm transactions`."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.structs import OpenTransaction, TransactionDescription, TransactionListing
from ...operations.transactions import hanging_transaction, records_waiting, state_of
from ...proto.errors import KafkaError, TransactionalIdNotFoundError
from ...proto.identifiers import TopicPartition
from ..lists import Column, Table, numeric, searched
from ..site import change, failing_fast, if_allowed, number_of, render, text_of, visit_of

_NOT_OPEN = ("Empty", "CompleteCommit", "CompleteAbort", "Dead")
_BLOCKING_COLUMNS: Final[tuple[Column[OpenTransaction], ...]] = (
    searched("Partition", lambda entry: str(entry.topic_partition)),
    numeric("First offset", lambda entry: entry.start_offset),
    numeric("Records waiting", records_waiting),
    numeric("Open for", lambda entry: -entry.since_ms),
    searched("Transaction", lambda entry: entry.transaction.transactional_id if entry.transaction else ""),
    Column("State", state_of),
    Column(""),
)


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    listed = sorted(await admin.list_transactions(), key=lambda transaction: transaction.state in _NOT_OPEN)
    described: dict[str, TransactionDescription] = {}

    def detail(value: Callable[[TransactionDescription], Any]) -> Callable[[TransactionListing], Any]:
        return lambda row: value(described[row.transactional_id]) if row.transactional_id in described else None

    details = [
        numeric("Open for", detail(lambda row: row.transaction_start_time_ms and -row.transaction_start_time_ms)),
        numeric("Timeout", detail(lambda row: row.transaction_timeout_ms)),
        Column("Partitions", detail(lambda row: " ".join(map(str, row.topic_partitions)) or None)),
        Column("Client", detail(lambda row: row.client_id)),
    ]
    columns: list[Column[TransactionListing]] = [
        searched("Transactional id", lambda row: row.transactional_id),
        Column("State", lambda row: row.state),
        *details,
        numeric("Producer id", lambda row: row.producer_id),
        Column(""),
    ]
    ids = Table(request, listed, columns)
    names = [row.transactional_id for row in ids.needing(*(column.label for column in details))]
    with suppress(TransactionalIdNotFoundError):  # one has just expired; the rows then have only what was listed
        described |= await admin.describe_transactions(names)
    blocking = await if_allowed(admin.list_open_transactions())
    return render(
        request,
        "transactions.html",
        ids=ids,
        described=described,
        open_count=sum(transaction.state not in _NOT_OPEN for transaction in listed),
        hanging=None if blocking is None else sum(state_of(entry) == "hangs" for entry in blocking),
        blocking=None if blocking is None else Table(request, blocking, _BLOCKING_COLUMNS, "partitions-"),
        now_ms=time.time() * 1000,
        state_of=state_of,
        records_waiting=records_waiting,
    )


async def _abort(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    name = str(form.get("transactional_id", ""))
    (owner,) = (await admin.describe_transactions([name])).values()  # fencing would create a missing one
    # The page may be old, and a producer that has gone on since then must not be stopped.
    if owner.transaction_start_time_ms != number_of(form, "since_ms") or owner.state != "Ongoing":
        raise ValueError(f"this transaction of {name} has ended in the meantime")
    await admin.fence_producers([name])
    return f"Transactional id {name} has no open transaction any more. Its producer was stopped."


async def _abort_hanging(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    producer_id = number_of(form, "producer_id")
    where = TopicPartition(text_of(form, "topic"), number_of(form, "partition"))
    open_transactions = await admin.list_open_transactions()
    try:
        entry = hanging_transaction(open_transactions, where, producer_id)
    except KafkaError as error:
        raise ValueError(str(error)) from None  # nothing was changed
    await admin.abort_transaction(entry.abort_spec)
    return f"The transaction of producer {producer_id} in {where} was aborted."


ROUTES = [
    Route("/transactions", failing_fast(listing)),
    Route("/transactions/abort", change(_abort), methods=["POST"]),
    Route("/transactions/abort-hanging", change(_abort_hanging), methods=["POST"]),
]
