"""The kinds of damage, each as sequences of faults (`faults.py` beside this file) that a seed chooses from."""

from collections.abc import Collection, Iterator, Mapping
from random import Random
from typing import Final

KINDS: Final = ("segments", "files", "copies", "controllers", "clocks", "absence", "followers", "quorum")
BLACKOUT: Final = "blackout"
"""A kind of damage that has runs of its own."""
SCRUB_SETTINGS: Final[Mapping[str, str]] = {"log.scrub.interval.ms": "2000", "log.scrub.bytes.per.second": str(1 << 30)}
"""With these, the scrub finds all damage within the seconds of a run."""

type Step = tuple[int, str]
"""The pause in ms after the step before, and a fault."""
_SHORT_MS: Final = (0, 10, 100, 400)


def draw_script(random: Random, kind: str) -> Iterator[tuple[int, str, int]]:
    """The steps of one script, each with the seed of its choices."""
    for pause_ms, fault in _SCRIPTS[kind](random):
        yield pause_ms, fault, random.getrandbits(32)


def broker_settings(random: Random, faults: Collection[str]) -> dict[str, str]:
    """What must run often for these faults to matter."""
    settings = dict(SCRUB_SETTINGS)
    if "churn" in faults or random.random() < 0.5:
        settings["log.cleaner.backoff.ms"] = "200"
    if "shift_clock" in faults:
        settings["log.retention.check.interval.ms"] = "300"
    if "cut_followers_off" in faults:
        settings["replica.lag.time.max.ms"] = "500"
    return settings


def _strikes(random: Random, faults: tuple[str, ...], one: str = "halt_broker", *, running: bool = True) -> list[Step]:
    """Some damage: to running nodes, to one that is down, or while all are down, which then start in any order."""
    strikes = [(random.choice((0, 0, 50)), random.choice(faults)) for _ in range(random.choice((1, 1, 2, 3, 5)))]
    way = random.choice(("running", "running and halted", "one", "all", "all")[0 if running else 2 :])
    if way == "running":
        return strikes
    if way == "running and halted":
        return [*strikes, (random.choice(_SHORT_MS), one), (300, "start_all")]
    if way == "one":
        return [(0, one), (random.choice((50, 300)), strikes[0][1]), *strikes[1:], (10, "start_all")]
    halt = random.choice(("halt_brokers", "halt_brokers", "halt_all"))
    starts = [(random.choice((0, 0, 100, 400, 1_000)), "start_one") for _ in range(3)]
    return [(0, halt), (300, strikes[0][1]), *strikes[1:], *starts, (random.choice(_SHORT_MS), "start_all")]


def _segments(random: Random) -> list[Step]:
    if random.random() < 0.3:
        return _among_deleted_records(random)
    return _strikes(random, ("damage_segment",))


def _among_deleted_records(random: Random) -> list[Step]:
    """The damage waits until a checkpoint has the new log start, or a killed broker would repair it.

    The preferred leaders return at the end, because only a leader shows what it knows of the producers.
    """
    deletion = [(random.choice((500, 1_500)), "delete_records"), (6_000, "calm")]
    strikes = _strikes(random, ("damage_deleted_records",), running=random.random() < 0.3)
    return [*deletion, *strikes, (1_000, "preferred")]


def _files(random: Random) -> list[Step]:
    return _strikes(random, ("damage_file", "damage_file", "damage_file", "lose_files"))


def _copy_taken(random: Random, halt: str) -> list[Step]:
    taken = [(0, "take_copies")] if random.random() < 0.6 else [(0, halt), (300, "take_copies"), (0, "start_all")]
    return [*taken, (random.choice((200, 700, 1_500)), "calm")]


def _old_summaries(random: Random) -> list[Step]:
    """The copies are taken while a leader has records that it will truncate, if the broker that is isolated led."""
    diverge = [(0, "isolate_broker"), (random.choice((100, 400)), "take_copies"), (2_500, "reconnect")]
    spoil = [(0, "spoil_last_summary")] * random.choice((2, 5, 10))
    return [*diverge, (random.choice((300, 1_000)), "kill_all"), *spoil, (10, "start_all")]


def _copies(random: Random) -> list[Step]:
    if random.random() < 0.25:
        return _old_summaries(random)
    if random.random() < 0.4:
        return [*_copy_taken(random, "halt_broker"), *_strikes(random, ("restore_file",))]
    faults = ("restore_partition", "restore_broker", "restore_broker", "lose_partition")
    return [*_copy_taken(random, "halt_broker"), *_strikes(random, faults, running=False)]


def _controllers(random: Random) -> list[Step]:
    if random.random() < 0.6:
        return _strikes(random, ("damage_controller",), "halt_controller")
    return [*_copy_taken(random, "halt_controller"), *_strikes(random, ("restore_controller",), "halt_controller")]


def _clocks(random: Random) -> list[Step]:
    restart = [(200, "halt_broker"), (200, "start_all")] if random.random() < 0.5 else []
    return [(0, "shift_clock"), *restart, (random.choice((500, 1_500)), "reset_clocks")]


def _absence(random: Random) -> list[Step]:
    """A replica is away while tombstones and markers are written, and for longer than delete.retention.ms after."""
    leave, back = random.choice((("halt_broker", "start_all"), ("isolate_broker", "reconnect")))
    return [(0, "churn"), (random.choice((350, 500)), leave), (3_700, back), (random.choice((300, 700)), "preferred")]


def _followers(random: Random) -> list[Step]:
    """Now and then for so long that the leader must give way (rule 38)."""
    return [(0, "cut_followers_off"), (random.choice((800, 800, 2_000, 2_000, 3_500, 3_500, 15_000)), "reconnect")]


def _quorum(random: Random) -> list[Step]:
    """The folders of most controllers are lost or old, under running brokers or while all nodes are down."""
    before = [(0, "take_copies"), (100, "halt_broker"), (300, "start_all"), (random.choice((300, 1_000)), "calm")]
    if random.random() < 0.3:
        return [*before, (0, "halt_all"), (300, "lose_quorum"), (0, "recover"), (0, "start_one"), (400, "start_all")]
    killed = [(100, "kill_all"), (100, "start_brokers")] if random.random() < 0.3 else []
    loss = [(0, "lose_quorum"), *killed, (100, "start_old_controllers")]
    return [*before, *loss, (random.choice((100, 2_500)), "recover"), (0, "start_all")]


def _blackout(random: Random) -> list[Step]:
    """The dead machine returns while the controllers wait for it, or long after the bound on that wait."""
    return [(500, "blackout"), (random.choice((2_500, 4_000, 12_000, 12_000)), "start_all")]


_SCRIPTS: Final = dict(
    zip(KINDS, (_segments, _files, _copies, _controllers, _clocks, _absence, _followers, _quorum), strict=True)
) | {BLACKOUT: _blackout}
