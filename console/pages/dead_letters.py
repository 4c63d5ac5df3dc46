"""Lists, retries and discards dead letters. A preview selects them, and its form names exactly those.

For a service, the address has its group in place of a queue, and `?topic=` names its dead-letter topic.
"""

import re
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID
from weakref import WeakValueDictionary

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...base.wording import count_of
from ...client import Admin
from ...client.sent_back import Progress
from ...operations.dead_letters import (
    DeadLetters,
    OtherReadersError,
    Selection,
    SentBack,
    origin_of,
    other_readers_text,
    targets_text,
)
from ...proto.dead_letter_headers import GROUP, PROGRESS_PREFIX
from ...proto.errors import KafkaError, KafkaTimeoutError, TransactionalIdAuthorizationFailedError, UnknownTopicIdError
from ..records.contents import ShownRecord
from ..search import Query, Scanned, search
from ..site import REFUSALS, admit_reader, change, if_allowed, in_steps, render, text_of, visit_of
from .messages import unreadable_partitions

DEAD_LETTERS_MAX: Final = 20
MORE_DEAD_LETTERS_MAX: Final = 500
_SINGLE: Final = re.compile(r"([0-9]{1,9}):([0-9]{1,18})")
SECONDS_MAX: Final = 60
"""A thread cannot be cancelled, so its work ends after this time, even if the visitor has left long before."""
_RETRYING: Final = WeakValueDictionary[str, threading.Lock]()
"""By queue. Without it, a double click aborts a transaction, and read_uncommitted consumers get its jobs twice."""


@dataclass
class NewestDeadLetters:
    """The dead letters on the page of a queue or a group."""

    topic: str
    records: list[ShownRecord] = field(default_factory=list)  # the newest first
    progress: dict[int, Progress] = field(default_factory=dict)  # by partition
    leaves_out_older: bool = False
    error: str = ""  # why the topic cannot be read

    @property
    def can_show_more(self) -> bool:
        return self.leaves_out_older and len(self.records) == DEAD_LETTERS_MAX

    def state_of(self, record: ShownRecord) -> str:
        """Returns "retried", "skipped", "discarded", or "" if no retry has reached this dead letter."""
        progress = self.progress.get(record.partition, Progress())
        if record.offset in progress.skipped:
            return "skipped"
        if record.offset in progress.discarded:
            return "discarded"
        return "retried" if progress.is_sent_back(record.offset) else ""


async def newest_dead_letters(request: Request, group_id: str, topics: Iterable[str]) -> list[NewestDeadLetters]:
    """Searches the ends of these topics for the dead letters of a group, with one reader at a time."""
    if topics := list(topics):
        admit_reader(request)
    return [await _newest_in(request, group_id, topic) for topic in topics]


async def _newest_in(request: Request, group_id: str, topic: str) -> NewestDeadLetters:
    limit = MORE_DEAD_LETTERS_MAX if "more" in request.query_params else DEAD_LETTERS_MAX
    visit = visit_of(request)
    workspace = visit.workspace
    scanned = Scanned()
    try:
        without = await unreadable_partitions(request, topic)
        query = Query(topic, without=without, limit=limit, header=(GROUP, group_id))
        records = [record async for record in search(workspace.settings, query, scanned, workspace.contents)]
    except KafkaError as error:
        return NewestDeadLetters(topic, error=str(error))
    sent = await if_allowed(visit.admin().list_consumer_group_offsets(PROGRESS_PREFIX + group_id)) if records else None
    progress = {name.partition: Progress.of(end) for name, end in (sent or {}).items() if name.topic == topic}
    return NewestDeadLetters(topic, records[::-1], progress, scanned.limit is not None)


async def _with_dead_letters[Result](request: Request, work: Callable[[DeadLetters], Result]) -> Result:
    """Runs blocking work with clients that have the visitor's permissions."""
    admit_reader(request)
    settings = visit_of(request).workspace.settings
    queue = request.path_params["queue"]
    service_topic = request.query_params.get("topic")
    until_s = time.monotonic() + SECONDS_MAX

    def check_time() -> None:
        if time.monotonic() > until_s:
            raise KafkaTimeoutError(f"the console reads dead letters for at most {SECONDS_MAX} s")

    def run() -> Result:
        with Admin(**settings) as admin:
            return work(DeadLetters(admin, settings, queue, check_time, service_topic=service_topic))

    return await run_in_threadpool(run)


def _singles(request: Request) -> frozenset[tuple[int, int]]:
    """Returns the partitions and offsets of the ticked dead letters. A preview's form is sent to the same address."""
    places = [_SINGLE.fullmatch(text) for text in request.query_params.getlist("only")]
    if None in places or ("ticked" in request.query_params and not places):
        raise HTTPException(400, "Go back, and tick at least one dead letter.")
    return frozenset((int(place[1]), int(place[2])) for place in places if place)


async def preview(request: Request) -> Response:
    action = request.path_params["action"]
    asked = request.query_params.get("limit", "").strip()
    if action not in ("retry", "discard"):
        raise HTTPException(404)
    if asked and not (asked.isdecimal() and len(asked) < 10):
        raise HTTPException(400, "The number of dead letters must be a whole number.")
    limit = int(asked) if asked else None
    trust_copies = "trust_copies" in request.query_params
    singles = _singles(request)

    def plan(dead_letters: DeadLetters) -> tuple[str, SentBack]:
        only = dead_letters.select(singles) if singles else None
        if action == "discard":
            return dead_letters.topic, SentBack({}, [], only or dead_letters.plan_discard(limit))
        planned = dead_letters.send_back(execute=False, only=only, limit=limit, trust_copies=trust_copies)
        return dead_letters.topic, planned

    try:
        topic, planned = await _with_dead_letters(request, plan)
    except REFUSALS:
        raise
    except KafkaError as error:
        raise HTTPException(409, f"Nothing was changed: {error}") from None
    chosen = planned.dead_letters
    return render(
        request,
        "dead_letters.html",
        queue=request.path_params["queue"],
        action=action,
        limit=asked,
        singles=sorted(singles),
        topic=topic,
        is_service=bool(request.query_params.get("topic")),
        trust_copies=trust_copies,
        planned=planned,
        targets=targets_text(planned.jobs_by_topic),
        other_readers=other_readers_text(planned.other_readers, topic) if planned.other_readers else "",
        chosen=chosen,
        offsets=" ".join(f"{number}:{span.start}:{span.stop}" for number, span in chosen.offsets.items()),
        dead_letters=await visit_of(request).workspace.contents.show(topic, chosen.examples),
        origin_of=origin_of,
    )


def _confirmed(request: Request, form: FormData) -> Selection:
    parts = (map(int, part.split(":")) for part in text_of(form, "offsets").split())
    offsets = {number: range(first, end) for number, first, end in parts}
    return Selection(UUID(text_of(form, "topic_id")), offsets, singles=_singles(request))


async def _retry(request: Request, form: FormData) -> str:
    only = _confirmed(request, form)
    skip_lost = "skip_lost" in form
    trust_copies = "trust_copies" in form
    force = "force" in form
    lock = _RETRYING.setdefault(request.path_params["queue"], threading.Lock())

    def send_back(dead_letters: DeadLetters) -> SentBack:
        with lock:
            return dead_letters.send_back(
                execute=True, only=only, skip_lost=skip_lost, trust_copies=trust_copies, force=force
            )

    with in_steps(unless=(OtherReadersError, TransactionalIdAuthorizationFailedError, UnknownTopicIdError)):
        done = await _with_dead_letters(request, send_back)
    if not done.jobs and not done.lost:
        return "These dead letters have been retried or discarded already."
    skipped = f" Skipped {count_of(len(done.lost), 'dead letter')}." if done.lost else ""
    markers = " The markers that end their transaction also count as waiting, but no worker gets them."
    mentions_markers = done.jobs and not request.query_params.get("topic")
    return f"Sent back {targets_text(done.jobs_by_topic)}.{skipped}{markers if mentions_markers else ''}"


async def _discard(request: Request, form: FormData) -> str:
    chosen = _confirmed(request, form)
    lock = _RETRYING.setdefault(request.path_params["queue"], threading.Lock())

    def discard(dead_letters: DeadLetters) -> None:
        with lock:  # marking single ones would abort the transaction of a retry
            dead_letters.discard(chosen)

    await _with_dead_letters(request, discard)
    return "The dead letters were discarded."


ROUTES = [
    Route("/dead-letters/{action}/{queue:path}", preview),
    Route("/dead-letters/retry/{queue:path}", change(_retry), methods=["POST"]),
    Route("/dead-letters/discard/{queue:path}", change(_discard), methods=["POST"]),
]
