"""Transactions: which are open, which consumers wait for them, and how to abort them. As `klamm transactions`."""

from __future__ import annotations

import time
from contextlib import suppress

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.operations.transactions import hanging_transaction, records_waiting, state_of
from ...proto.errors import KafkaError, TransactionalIdNotFoundError
from ...proto.identifiers import TopicPartition
from ..site import change, failing_fast, if_allowed, number_of, render, rows_of, text_of, visit_of

_NOT_OPEN = ("Empty", "CompleteCommit", "CompleteAbort", "Dead")


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    wanted = request.query_params.get("name", "")
    listed = [
        transaction
        for transaction in await admin.list_transactions()
        if wanted.lower() in transaction.transactional_id.lower()
    ]
    ids = rows_of(request, sorted(listed, key=lambda transaction: transaction.state in _NOT_OPEN))
    names = [transaction.transactional_id for transaction in ids.items]
    described = {}
    with suppress(TransactionalIdNotFoundError):  # one has just expired; the rows then have only what was listed
        described = await admin.describe_transactions(names)
    blocking = await if_allowed(admin.list_open_transactions())
    return render(
        request,
        "transactions.html",
        ids=ids,
        described=described,
        blocking=None if blocking is None else rows_of(request, blocking, "partitions"),
        wanted=wanted,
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
