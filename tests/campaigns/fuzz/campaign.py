"""Runs the attacks of one kind of client in phases, and prints their outcome."""

import math
from collections.abc import Sequence
from time import perf_counter
from typing import Final

from klamm.broker.kafka.route import find_route
from klamm.broker.kafka.table import APIS

from campaigns.fuzz.attack import SLOW_S, Attack, Memory, Report
from campaigns.fuzz.grpc_calls import attack_grpc
from campaigns.fuzz.plan import Plan, Who
from campaigns.fuzz.shrink import shortest
from campaigns.fuzz.target import Target, under_attack

PHASES: Final = 10
PHASE_FRAMES_MAX: Final = 200_000
"""An administrator may delete everything, so it gets a new cluster after this many requests."""
GRPC_SHARE: Final = 10
"""An administrator makes one gRPC call for this number of requests."""
_GROWTH_BLOCKS: Final = 3_000
_GROWTH_SHARE: Final = 0.01
"""A share of the memory in use after the first phases. Less growth than this may be chance."""


def attack(who: Who, frames: int, seed: int, *, quick: bool = False) -> Report:
    """Sends this number of requests. After each phase, memory is measured.

    :param quick: for a test: does not measure memory and time, and uses only the newest version of each API
    """
    report = Report()
    if not quick:
        _know_all_requests()
    phases = 1 if quick or who is Who.ADMIN else PHASES
    size = min(frames, PHASE_FRAMES_MAX) if who is Who.ADMIN else frames // phases

    async def go(target: Target) -> None:
        name, vocabulary = f"{seed} {who.name} {report.visits}", target.vocabulary
        plan = Plan(name, who, vocabulary, newest_only=quick)
        attack = Attack(target, who, plan, report, slow_s=math.inf if quick else SLOW_S)
        for _ in range(phases):
            await attack.run(size)
            if phases > 1:
                await attack.measure()
        if who is Who.ADMIN:
            await attack_grpc(target, vocabulary, size // GRPC_SHARE, name, report)

    while report.frames < frames * 0.99:
        under_attack(seed, go)
    return report


def _know_all_requests() -> None:
    """Builds the codecs of all versions now. A broker builds each at its first use, which would look like a leak."""
    for key, api in APIS.items():
        for version in range(api.min_version, api.max_version + 1):
            find_route(key, version)


def growth(memory: Sequence[Memory]) -> str | None:
    """How much more memory is in use at the end than after the first phases; None if that may be chance."""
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
