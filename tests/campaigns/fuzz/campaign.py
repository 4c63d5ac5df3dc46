"""Runs the attacks of one kind of client, and tells what came of them."""

from __future__ import annotations

import math
from collections.abc import Sequence
from time import perf_counter
from typing import Final

from campaigns.fuzz.attack import SLOW_S, Attack, Memory, Report
from campaigns.fuzz.grpc_calls import attack_grpc
from campaigns.fuzz.plan import Plan, Who
from campaigns.fuzz.shrink import shortest
from campaigns.fuzz.target import Target, under_attack
from klamm.broker.kafka.route import find_route
from klamm.broker.kafka.table import APIS

CHAPTERS: Final = 10
CHAPTER_FRAMES_MAX: Final = 200_000
"""Requests of an administrator to one cluster, which may then have nothing left. So the next ones go to a new one."""
GRPC_SHARE: Final = 10
"""An administrator makes one gRPC call for this number of requests."""
_GROWTH_BLOCKS: Final = 3_000
_GROWTH_SHARE: Final = 0.01
"""Of the memory after the first chapters. Less growth than this may be chance."""


def attack(who: Who, frames: int, seed: int, *, quick: bool = False) -> Report:
    """Sends this number of requests. After each chapter, memory is measured.

    :param quick: for a test: does not measure memory and time, and uses only the newest version of each API
    """
    report = Report()
    if not quick:
        _know_all_requests()
    chapters = 1 if quick or who is Who.ADMIN else CHAPTERS
    size = min(frames, CHAPTER_FRAMES_MAX) if who is Who.ADMIN else frames // chapters

    async def go(target: Target) -> None:
        name, words = f"{seed} {who.name} {report.visits}", target.words
        plan = Plan(name, who, words, newest_only=quick)
        attack = Attack(target, who, plan, report, slow_s=math.inf if quick else SLOW_S)
        for _ in range(chapters):
            await attack.run(size)
            if chapters > 1:
                await attack.measure()
        if who is Who.ADMIN:
            await attack_grpc(target, words, size // GRPC_SHARE, name, report)

    while report.frames < frames * 0.99:
        under_attack(seed, go)
    return report


def _know_all_requests() -> None:
    """A broker makes the codec for a version at its first request. This must not pass for a leak."""
    for key, api in APIS.items():
        for version in range(api.min_version, api.max_version + 1):
            find_route(key, version)


def growth(memory: Sequence[Memory]) -> str | None:
    """How much more memory is in use at the end than after the first chapters; None if that may be chance."""
    if len(memory) < 5:
        return None
    first, last = memory[2], memory[-1]
    if last.blocks - first.blocks <= _GROWTH_BLOCKS + _GROWTH_SHARE * first.blocks:
        return None
    return f"{last.blocks - first.blocks} more blocks of memory after {last.frames - first.frames} more requests"


def campaign(who: Who, frames: int, seed: int) -> bool:
    """Prints the outcome. True if there was a fault."""
    begun_s = perf_counter()
    report = attack(who, frames, seed)
    seconds = perf_counter() - begun_s
    each_us = 1e6 * seconds / report.frames
    print(f"{who.value}: {report.frames} requests, {report.visits} connections, {each_us:.0f} us each")
    for point in report.memory:
        print(f"  after {point.frames}: {point.blocks} blocks, {point.resident_bytes >> 20} MiB", flush=True)
    grown = growth(report.memory)
    if grown is not None:
        print(f"  memory grows: {grown}")
    for fault in report.faults.values():
        print(f"\nseed {seed}, {fault.count} times: {fault.text}")
        for frame in shortest(fault, who, seed):
            print(f"  {frame!r}")
    return bool(report.faults) or grown is not None
