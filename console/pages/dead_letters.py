"""Retries or discards dead letters. A preview selects them, and its form names exactly those."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar
from uuid import UUID
from weakref import WeakValueDictionary

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client import Admin
from ...client.operations.dead_letters import DeadLetters, Selection, SentBack, origin_of
from ...client.operations.wording import count_of
from ...proto.errors import KafkaError, KafkaTimeoutError
from ..site import REFUSALS, admit_reader, change, render, text_of, visit_of

Result = TypeVar("Result")

SECONDS_MAX: Final = 60
"""A thread cannot be cancelled, so its work ends after this time, even if the visitor has left long before."""
_RETRYING: Final = WeakValueDictionary[str, threading.Lock]()
"""By queue. Without it, a double click aborts a transaction, and read_uncommitted consumers get its jobs twice."""


async def _with_letters(request: Request, work: Callable[[DeadLetters], Result]) -> Result:
    """Runs blocking work with clients that have the visitor's rights."""
    admit_reader(request)
    settings = visit_of(request).workspace.settings
    until_s = time.monotonic() + SECONDS_MAX

    def check_time() -> None:
        if time.monotonic() > until_s:
            raise KafkaTimeoutError(f"the console reads dead letters for at most {SECONDS_MAX} s")

    def run() -> Result:
        with Admin(**settings) as admin:
            return work(DeadLetters(admin, settings, request.path_params["queue"], check_time))

    return await run_in_threadpool(run)


async def preview(request: Request) -> Response:
    action = request.path_params["action"]
    asked = request.query_params.get("limit", "").strip()
    if action not in ("retry", "discard"):
        raise HTTPException(404)
    if asked and not (asked.isdecimal() and len(asked) < 10):
        raise HTTPException(400, "The number of dead letters must be a whole number.")
    limit = int(asked) if asked else None

    def plan(letters: DeadLetters) -> tuple[str, SentBack]:
        if action == "retry":
            return letters.topic, letters.send_back(execute=False, limit=limit)
        return letters.topic, SentBack(0, [], letters.plan_discard(limit))

    try:
        topic, (jobs, lost, chosen) = await _with_letters(request, plan)
    except REFUSALS:
        raise
    except KafkaError as error:
        raise HTTPException(409, f"Nothing was changed: {error}") from None
    return render(
        request,
        "dead_letters.html",
        queue=request.path_params["queue"],
        action=action,
        limit=asked,
        topic=topic,
        jobs=jobs,
        lost=lost,
        chosen=chosen,
        offsets=" ".join(f"{number}:{span.start}:{span.stop}" for number, span in chosen.offsets.items()),
        letters=await visit_of(request).workspace.contents.show(topic, chosen.examples),
        origin_of=origin_of,
    )


def _confirmed(form: FormData) -> Selection:
    parts = (map(int, part.split(":")) for part in text_of(form, "offsets").split())
    return Selection(UUID(text_of(form, "topic_id")), {number: range(first, end) for number, first, end in parts})


async def _retry(request: Request, form: FormData) -> str:
    only = _confirmed(form)
    skip_lost = "skip_lost" in form
    lock = _RETRYING.setdefault(request.path_params["queue"], threading.Lock())

    def send_back(letters: DeadLetters) -> SentBack:
        with lock:
            return letters.send_back(execute=True, only=only, skip_lost=skip_lost)

    done = await _with_letters(request, send_back)
    if not done.jobs and not done.lost:
        return "These dead letters have been retried or discarded already."
    skipped = f" Skipped {count_of(len(done.lost), 'dead letter')}." if done.lost else ""
    markers = " The markers that end their transaction also count as waiting, but no worker gets them."
    return f"Sent {count_of(done.jobs, 'job')} back to the queue.{skipped}{markers if done.jobs else ''}"


async def _discard(request: Request, form: FormData) -> str:
    chosen = _confirmed(form)
    await _with_letters(request, lambda letters: letters.discard(chosen))
    return "The dead letters were discarded."


ROUTES = [
    Route("/dead-letters/{action}/{queue:path}", preview),
    Route("/dead-letters/retry/{queue:path}", change(_retry), methods=["POST"]),
    Route("/dead-letters/discard/{queue:path}", change(_discard), methods=["POST"]),
]
