"""The options of an exploration: its budget, and the faults that it may use. Pure."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from ...base.spelling import did_you_mean

SECONDS_DEFAULT: Final = 60.0
SEEDS_DEFAULT: Final = 20
OUTAGE_SECONDS_DEFAULT: Final = 12.0
"""Longer than the timeouts of up to ten seconds that programs commonly give to `poll` and `flush`."""
DEFAULT_FAMILIES: Final = (
    "lose_response",
    "lose_request",
    "error",
    "refusal",
    "delay",
    "outage",
    "late",
    "kill",
    "refusal_kill",
    "second_copy",
    "slow_partition",
    "evict",
    "rebalance",
    "kill_broker",
    "move_leader",
    "move_coordinator",
    "bad_record",
)
FAMILIES: Final = (*DEFAULT_FAMILIES, "duplicate_record", "aborted_record")
"""The families of faults. Whether a program must cope with the last two depends on who writes its input."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The validated options. `read_options` creates them."""

    seconds: float = SECONDS_DEFAULT
    runs: float = math.inf
    seeds: int = SEEDS_DEFAULT
    seed: int = 0
    outage_seconds: float = OUTAGE_SECONDS_DEFAULT
    families: frozenset[str] = frozenset(DEFAULT_FAMILIES)
    named: frozenset[str] = frozenset()
    """The families that the user asked for by name."""
    clients: tuple[str, ...] = ()
    inputs: tuple[str, ...] = ()
    keep_going: bool = False
    share: bool = True


def read_options(
    *,
    seconds: float | None = None,
    runs: int | None = None,
    seeds: int = SEEDS_DEFAULT,
    seed: int = 0,
    outage_seconds: float = OUTAGE_SECONDS_DEFAULT,
    only: str | Iterable[str] = (),
    skip: str | Iterable[str] = (),
    also: str | Iterable[str] = (),
    clients: str | Iterable[str] = (),
    inputs: str | Iterable[str] = (),
    keep_going: bool = False,
    share: bool = True,
    **unknown: object,
) -> Options:
    """Checks the arguments of the mark `klamm_explore`, or the options of `klamm check`.

    :raises ValueError: one is unknown or has a wrong value
    """
    known = list(read_options.__kwdefaults__ or ())
    for name in unknown:
        raise ValueError(f"there is no argument {name!r}{did_you_mean(name, known)}; there are {', '.join(known)}")
    if seconds is not None and (not isinstance(seconds, int | float) or not seconds >= 0):
        raise ValueError(f"seconds must be a number that is not negative, not {seconds!r}")
    if not isinstance(outage_seconds, int | float) or not 0 < outage_seconds < math.inf:
        raise ValueError(
            f"an outage must last more than 0 seconds, not {outage_seconds!r}; to try none, skip the kind outage"
        )
    for name, number in (("runs", 0 if runs is None else runs), ("seeds", seeds), ("seed", seed)):
        if not isinstance(number, int) or number < 0:
            raise ValueError(f"{name} must be a whole number that is not negative, not {number!r}")
    chosen = _families(only)
    added = _families(also)
    skipped = _families(skip)
    skipped |= {"refusal_kill"} if skipped & {"refusal", "kill"} else set()
    families = ((chosen or frozenset(DEFAULT_FAMILIES)) | added) - skipped
    if not families:
        raise ValueError("no fault is left to try: all that were chosen are skipped")
    return Options(
        seconds=seconds if seconds is not None else SECONDS_DEFAULT if runs is None else math.inf,
        runs=math.inf if runs is None else runs,
        seeds=seeds,
        seed=seed,
        outage_seconds=float(outage_seconds),
        families=families,
        named=chosen | added,
        clients=_names(clients),
        inputs=_names(inputs),
        keep_going=keep_going,
        share=share,
    )


def _families(given: str | Iterable[str]) -> frozenset[str]:
    names = [name.replace("-", "_") for name in _names(given)]
    for name in names:
        if name not in FAMILIES:
            raise ValueError(
                f"there is no fault {name!r}{did_you_mean(name, FAMILIES)}; there are {', '.join(FAMILIES)}"
            )
    return frozenset(names)


def _names(given: str | Iterable[str]) -> tuple[str, ...]:
    names = (given,) if isinstance(given, str) or not isinstance(given, Iterable) else tuple(given)
    if not all(isinstance(name, str) for name in names):
        raise ValueError(f"expected a name or a list of names, not {given!r}")
    return names
