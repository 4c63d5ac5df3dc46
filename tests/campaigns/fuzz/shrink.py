"""Finds the shortest requests that cause a fault, each attempt on a cluster that nobody else attacks."""

import asyncio
from collections.abc import Generator, Sequence
from dataclasses import replace
from typing import Final

from campaigns.fuzz.attack import Fault, kind_of
from campaigns.fuzz.plan import Leaves, Visit, Who
from campaigns.fuzz.target import Target, TargetDiedError, under_attack
from campaigns.fuzz.visitor import REFUSED

ATTEMPTS_MAX: Final = 400
_WAIT_S: Final = 12.0

type Search = Generator[Visit, bool, Visit | None]
"""Yields connections to try, is told whether they cause the fault, and returns the shortest one that does."""


def shortest(fault: Fault, who: Who, seed: int) -> Sequence[bytes]:
    """The requests of one connection that cause the fault; none if it needs more than one connection."""
    kind = kind_of(fault.text)
    search = _search(fault.visits, may_shorten=not fault.text.startswith(REFUSED))
    try:
        tried = next(search)
        while True:
            tried = search.send(_try_all(search, tried, kind, who, seed))
    except StopIteration as end:
        found: Visit | None = end.value
        return () if found is None else found.frames


def _try_all(search: Search, tried: Visit, kind: str, who: Who, seed: int) -> bool:
    """Goes on with the search on one cluster, until it ends (StopIteration) or the broker dies. Returns whether the
    last attempt has caused the fault."""
    ended: list[StopIteration] = []

    async def attempts(target: Target) -> None:
        nonlocal tried
        try:
            while True:
                tried = search.send(await _causes(target, tried, kind, who))
        except StopIteration as end:
            ended.append(end)

    try:
        under_attack(seed, attempts)
    except TargetDiedError as error:
        return kind in map(kind_of, error.violations)
    raise ended[0]


async def _causes(target: Target, visit: Visit, kind: str, who: Who) -> bool:
    visitor = target.begin(visit, who)
    for _ in range(3):
        await asyncio.sleep(_WAIT_S / 3 if visitor.waits else 0.01)
    visitor.leave()
    await asyncio.sleep(0.01)
    target.check()
    kinds = set(map(kind_of, target.violations))
    target.violations.clear()
    return kind in kinds


def _search(visits: Sequence[Visit], *, may_shorten: bool) -> Search:
    found = None
    for visit in visits:
        if (yield visit):
            found = visit
            break
    if found is None:
        return None
    exact = _with(found, found.frames)
    if not (yield exact):
        return found  # it depends on how the bytes are divided
    found, place = exact, 0
    while place < len(found.frames) > 1:
        fewer = _with(found, (*found.frames[:place], *found.frames[place + 1 :]))
        if (yield fewer):
            found = fewer
        else:
            place += 1
    for place in range(len(found.frames) if may_shorten else 0):
        found = yield from _shorten(found, place)
    return found


def _with(visit: Visit, frames: Sequence[bytes]) -> Visit:
    writes = [len(frame).to_bytes(4, "big") + frame for frame in frames]
    return replace(
        visit, frames=frames, writes=writes, is_exact=True, leaves=Leaves.ANSWERED, has_unread_responses=False
    )


def _shorten(visit: Visit, place: int) -> Generator[Visit, bool, Visit]:
    """Leaves out parts of one request."""
    size, attempts = len(visit.frames[place]) // 2, 0
    while size and attempts < ATTEMPTS_MAX:
        position = 0
        while position < len(visit.frames[place]) and attempts < ATTEMPTS_MAX:
            attempts += 1
            frame = visit.frames[place]
            frame = frame[:position] + frame[position + size :]
            shorter = _with(visit, (*visit.frames[:place], frame, *visit.frames[place + 1 :]))
            if (yield shorter):
                visit = shorter
            else:
                position += size
        size //= 2
    return visit
