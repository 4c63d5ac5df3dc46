"""The schedule of a run, drawn from its seed before it begins: the cluster's shape, its topics, and the faults.

Some choices of a fault must wait until it happens, such as which broker leads by then. Each fault has its own random
number for them, so removing one fault does not change the others. That is how a failing run is reduced.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from random import Random
from typing import Final

from simulator.damage import blackout, scripts
from simulator.disk_moves import LOG_DIRS
from simulator.worlds.cluster import ALL_TOPICS

PROFILES: Final[Mapping[str, tuple[str, ...]]] = {
    "kills": ("kill_broker", "kill_broker", "kill_controller", "restart", "restart", "kill_all", "crash_client"),
    "network": (
        "cut",
        "cut_one_way",
        "isolate",
        "cut_controllers",
        "ring",
        "slow",
        "reset",
        "left_behind",
        "reconnect",
        "reconnect",
        "calm",
    ),
    "pauses": ("pause_broker", "pause_controller", "pause_broker", "resume", "resume", "crash_client", "restart"),
    "quorum": ("kill_active", "kill_active", "pause_active", "restart", "restart", "deposed", "power_controller"),
    "clients": (
        "pause_client",
        "cut_client",
        "strand_clients",
        "crash_client",
        "add_client",
        "stale_members",
        "second_sync",
        "reconnect",
    ),
    "power": (
        "power_broker",
        "power_broker",
        "power_controller",
        "restart",
        "kill_broker",
        "power_all",
        "stop_and_power",
    ),
    "operator": (
        "reassign",
        "preferred",
        "min_isr",
        "stop_broker",
        "restart",
        "add_broker",
        "add_partitions",
        "calm",
        "stale_isr",
    ),
    "topics": ("delete_topic", "create_topic", "retention", "compaction", "kill_broker", "restart", "stalled"),
    "unclean": ("forsaken", "compaction", "unclean", "kill_broker", "restart", "cut", "reconnect"),
    "disks": ("disk_write_fails", "disk_sync_fails", "disk_full", "disk_heals", "restart", "kill_broker", "bit_flip"),
    "backlog": ("one_slow", "one_slow", "reset", "crash_client", "kill_broker", "restart", "reconnect", "calm"),
    "clocks": ("clock_jump", "clock_jump", "kill_broker", "restart", "cut", "reconnect", "calm"),
}
SCRIPTS: Final[Mapping[str, tuple[tuple[int, str], ...]]] = {
    # Faults that only matter in this sequence, each with its delay in ms after the one before.
    # A controller leads again while messages from its first term are still in flight.
    "deposed": ((0, "strand_controllers"), (200, "pause_active"), (1_400, "kill_active"), (150, "restart"),
                (1_250, "calm")),
    # Clients return to a leader that was replaced long ago and does not know it.
    "left_behind": ((0, "leave_behind"), (2_750, "turn_back"), (2_000, "reconnect"), (150, "calm")),
    # Requests of one generation of a group arrive in the next one.
    # The leader of a group sends its assignment again before the first one is committed.
    "second_sync": ((0, "add_client"), (400, "cut_brokers"), (300, "reset_clients"), (300, "reset_clients"),
                    (300, "reset_clients"), (200, "reconnect"), (300, "calm")),
    # Leaders have many uncommitted records while retention and compaction run.
    "stalled": ((0, "retention_tight"), (200, "cut_brokers"), (850, "reconnect"), (150, "calm")),
    # The only member of the ISR is killed, and another replica leads without its records.
    "forsaken": ((0, "min_isr_one"), (50, "cut_leader_off"), (1_250, "kill_leader"), (0, "reconnect"),
                 (1_100, "unclean"), (250, "restart"), (500, "calm")),
    # A leader's ISR change is in flight while the controllers change the partition.
    "stale_isr": ((0, "slow_leader"), (50, "cut_leader_off"), (250, "reassign"), (200, "reassign"), (200, "reassign"),
                  (0, "reconnect")),
    # Answers arrive out of order, and then not at all: one partition's follower is isolated, the other's is not.
    "one_slow": ((0, "uneven"), (500, "cut_one_follower"), (150, "reset_clients"), (100, "reset_clients"),
                 (50, "reconnect"),
                 (150, "calm")),
    "stale_members": ((0, "add_client"), (700, "strand_clients"), (0, "add_client"), (1_000, "strand"),
                      (500, "add_client"), (1_500, "calm")),
}  # fmt: skip
LAG_TIME: Final = "replica.lag.time.max.ms"
UNSET_LAG_TIME: Final = 0.75
"""The share of the runs with the default lag time in which it is not set at all."""
BROKER_SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    # Tasks that normally run every few minutes would never run in the seconds of a run.
    LAG_TIME: ("500", "2000", "10000"),
    "log.retention.check.interval.ms": ("300", "300000"),
    "log.cleaner.backoff.ms": ("200", "15000"),
    "group.min.session.timeout.ms": ("1000",),
    "broker.heartbeat.interval.ms": ("250",),
}
# Time-outs of half their length, and faults at twice the rate: a run costs what its clients do in its time.
CONTROLLER_SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    "metadata.snapshot.entries.max": ("10", "40", "10000"),
    "broker.session.timeout.ms": ("1000",),
    "controller.quorum.heartbeat.interval.ms": ("200",),
    "controller.quorum.election.timeout.min.ms": ("650",),
    "controller.quorum.election.timeout.max.ms": ("1000",),
    "controller.quorum.leader.fallback.timeout.ms": ("550",),
    "unclean.recovery.grace.ms": ("300", "5000"),
    "unclean.recovery.timeout.ms": ("3000", "300000"),
}
AUTHORIZER: Final[Mapping[str, str]] = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",  # nobody logs in
}
"""Settings of brokers and controllers in runs in which permissions change."""
DELETING: Final = 0.3
"""The share of runs with deletions of records. These have their own random numbers, so other runs did not change when
deletions were added.
"""
FULL: Final = 0.15
"""The share of runs in which all disks are full at the same time, drawn independently like the deletions."""
PERMISSIONS: Final = 0.2
"""The share of runs with an authorizer, in which permissions are revoked and restored, also drawn independently."""
THROTTLED: Final = 0.15
"""The share of runs in which replicas are copied with a throttle, also drawn independently."""
HANDING_OVER: Final = 0.2
"""The share of runs in which the active controller hands over, also drawn independently."""
LASTING: Final = 0.04
"""The share of runs whose last faults stay for `LASTING_MS`, so that the healthy nodes must make progress without the
others. Such a run costs twice as much."""
LASTING_MS: Final = 10_000
DAMAGED: Final = 0.4
"""The share of runs with damage (`damage/scripts.py`), also drawn independently."""
BLACKOUTS: Final = 0.03
"""The share of runs in which all machines lose power, and nothing else happens; also drawn independently."""
BUCKETS: Final = 0.15
"""The share of runs with a bucket, also drawn independently."""
BUCKET_SETTINGS: Final = {"remote.log.storage.url": "file:///bucket", "remote.log.manager.task.interval.ms": "200"}
TWO_DISKS: Final = 0.2
"""The share of the runs without damage in which brokers have two log directories."""
SLOW_LINKS: Final = 0.06
"""The share of the runs without damage in which all links between nodes are slow."""
SLOW_LINK_SETTINGS: Final[Mapping[int, Mapping[str, str]]] = {400: {}, 1_200: {"broker.session.timeout.ms": "10000"}}
"""Round trips in ms, each with all that the controllers need for it (docs/operations/network-faults.md)."""
BAD_LINKS: Final = (
    "narrow_node",
    "narrow_client",
    "lose_large_from_leader",
    "lose_large",
    "cut_active_from_brokers",
    "cut_active_from_brokers",
    "cut_each_controller",
    "cut_one_way",
)
"""The faults of links that still carry something. Only the world `links` has them."""
SMALL_MEMORY: Final = 0.3
"""The share of runs in which the brokers have one of `MEMORY_LIMITS_MIB`, also drawn independently."""
MEMORY_LIMITS_MIB: Final = (192, 256, 1024)
UNSYNCED: Final = 0.25
"""The share of runs in which the brokers or one topic turn syncs off, also drawn independently."""
SYNC_DELAYS_MS: Final = ((0.1, 0.5), (0.1, 1.0, 5.0), (1.0, 5.0, 20.0))
_PAUSES_MS: Final = (3, 10, 25, 100, 250, 500, 500, 1_000)


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault `at_ms` after the start of the faults; `choice` seeds its random choices."""

    at_ms: int
    kind: str
    choice: int


@dataclass(frozen=True, slots=True)
class Topic:
    """One topic of a run."""

    name: str
    partitions: int
    replication_factor: int
    configs: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Plan:
    """The plan of one run."""

    seed: int
    brokers: int
    topics: tuple[Topic, ...]
    delays_ms: tuple[float, ...]
    faults: tuple[Fault, ...]
    workload: int
    """The seed of the clients' choices."""
    broker_settings: Mapping[str, str] = field(default_factory=dict)
    controller_settings: Mapping[str, str] = field(default_factory=dict)
    has_damage: bool = False
    """True if files may be damaged. Then the scrub is fast, and the promise (rule 45) is checked."""
    between_nodes_ms: float = 0.0
    """What each message between two nodes takes in addition. This is no fault: the bounds on progress hold."""
    memory_limit_mib: int | None = None
    """The memory limit of each broker."""
    unsynced: str | None = None
    """The topic that does not sync its records, or `ALL_TOPICS`. Without one, a power failure excuses no loss."""
    sync_delays_ms: tuple[float, ...] = (0.0,)
    """Each sync that a client waits for takes one of these times."""

    @property
    def has_permissions(self) -> bool:
        """True if the brokers ask what each client may do."""
        return AUTHORIZER.items() <= self.broker_settings.items()

    @property
    def has_bucket(self) -> bool:
        return BUCKET_SETTINGS.items() <= self.broker_settings.items()

    @property
    def has_throttles(self) -> bool:
        """True if the operator throttles replicas."""
        return any(fault.kind == "throttle" for fault in self.faults)

    @property
    def may_lose_records(self) -> bool:
        """True if a broker may start as after a power failure."""
        return any(fault.kind.startswith(("power_broker", "bit_flip", "disk")) for fault in self.faults)

    def without(self, places: frozenset[int]) -> Plan:
        """The same run without some of its faults."""
        return replace(self, faults=tuple(fault for place, fault in enumerate(self.faults) if place not in places))


def draw(seed: int, prefer: tuple[str, ...] = ()) -> Plan:
    """The plan of a seed. Its faults come only from the profiles in `prefer`, if there are any."""
    random = Random(seed * 0x9E3779B97F4A7C15 + 1)
    brokers = random.choice((3, 3, 3, 4, 5))
    profiles = random.sample(sorted(PROFILES), random.choice((1, 2, 2, 3, 8)))
    kinds = [kind for profile in prefer or profiles for kind in PROFILES[profile]]
    faults = []
    at_ms = 0
    for _ in range(random.randint(3, 14)):
        at_ms += random.choice(_PAUSES_MS)
        kind, choice = random.choice(kinds), random.getrandbits(32)
        for pause_ms, step in SCRIPTS.get(kind, ((0, kind),)):
            at_ms += pause_ms
            faults.append(Fault(at_ms, step, choice))
    deletions = Random(f"{seed} deletions")
    if not prefer and deletions.random() < DELETING:
        faults += [
            Fault(deletions.randrange(at_ms + 1), "delete_records", deletions.getrandbits(32))
            for _ in range(deletions.choice((1, 2)))
        ]
        faults.sort(key=lambda fault: fault.at_ms)
    full = Random(f"{seed} full disks")
    if not prefer and full.random() < FULL:
        begin_ms = full.randrange(at_ms + 1)
        faults.append(Fault(begin_ms, "disks_full", full.getrandbits(32)))
        faults.append(Fault(begin_ms + full.choice((500, 2_000)), "disk_heals", 0))
        faults.sort(key=lambda fault: fault.at_ms)
    unequal = Random(f"{seed} unequal disks")
    indexed = {}
    if not prefer and unequal.random() < FULL:
        indexed = {"index.interval.bytes": "100"}  # the hole in place of deleted batches ends at an entry of the index
        begin_ms = unequal.randrange(at_ms + 1)
        faults.append(Fault(begin_ms, "unequal_disks_fill", unequal.getrandbits(32)))
        faults.append(Fault(begin_ms + 1_500, unequal.choice(("delete_records", "retention")), unequal.getrandbits(32)))
        faults.append(Fault(begin_ms + 8_000, "disk_heals", 0))  # by then, the brokers have freed what they can
        faults.sort(key=lambda fault: fault.at_ms)
    permissions = Random(f"{seed} rights")  # another text would change the run of every seed
    has_permissions = not prefer and permissions.random() < PERMISSIONS
    if has_permissions:
        faults += _changes_of_permissions(permissions, at_ms)
        faults.sort(key=lambda fault: fault.at_ms)
    throttles = Random(f"{seed} throttles")
    if not prefer and throttles.random() < THROTTLED:
        faults += _throttled_copies(throttles, at_ms)
        faults.sort(key=lambda fault: fault.at_ms)
    hand_overs = Random(f"{seed} hand-overs")
    if not prefer and hand_overs.random() < HANDING_OVER:
        faults.append(Fault(hand_overs.randrange(at_ms + 1), "hand_over", 0))
        faults.sort(key=lambda fault: fault.at_ms)
    if not prefer and Random(f"{seed} lasting").random() < LASTING:
        faults.append(Fault(faults[-1].at_ms + LASTING_MS, "calm", 0))
    memory, syncs = Random(f"{seed} memory"), Random(f"{seed} has syncs")
    plan = Plan(
        seed=seed,
        brokers=brokers,
        topics=(_topic(random, "t", indexed), _topic(random, "compacted", {"cleanup.policy": "compact"})),
        delays_ms=random.choice(((0.2, 0.2, 0.5, 1.0), (0.2, 0.5, 5.0), (0.2, 1.0, 30.0), (1.0, 20.0, 100.0))),
        faults=tuple(faults),
        workload=random.getrandbits(32),
        broker_settings=_drawn(random, BROKER_SETTINGS) | (AUTHORIZER if has_permissions else {}),
        controller_settings=_drawn(random, CONTROLLER_SETTINGS) | (AUTHORIZER if has_permissions else {}),
        memory_limit_mib=memory.choice(MEMORY_LIMITS_MIB) if memory.random() < SMALL_MEMORY else None,
        unsynced=syncs.choice((ALL_TOPICS, ALL_TOPICS, "t", "compacted")) if syncs.random() < UNSYNCED else None,
        sync_delays_ms=syncs.choice(SYNC_DELAYS_MS),
    )
    has_default_value = plan.broker_settings[LAG_TIME] == "10000"
    return with_unset_lag_time(plan) if has_default_value and Random(f"{seed} lag").random() < UNSET_LAG_TIME else plan


def with_unset_lag_time(plan: Plan) -> Plan:
    """Lets leaders drop a follower early if its link is broken, which they do only while the lag time is not set."""
    return replace(plan, broker_settings={key: value for key, value in plan.broker_settings.items() if key != LAG_TIME})


def draw_mixed(seed: int, kinds: tuple[str, ...] | None = None) -> Plan:
    """The plan of a seed in a campaign. It has damage of these `kinds`; if they are None, a share of all seeds has
    damage of any kind."""
    plan = _draw_mixed(seed, kinds)
    return with_bucket(plan) if kinds is None and Random(f"{seed} has a bucket").random() < BUCKETS else plan


def _draw_mixed(seed: int, kinds: tuple[str, ...] | None) -> Plan:
    if kinds is None and Random(f"{seed} blackout").random() < BLACKOUTS:
        kinds = (scripts.BLACKOUT,)
    elif kinds is None:
        kinds = scripts.KINDS if Random(f"{seed} is damaged").random() < DAMAGED else ()
    if kinds:
        return with_damage(draw(seed), kinds)
    if (slow := Random(f"{seed} has slow links")).random() < SLOW_LINKS:
        return with_slow_links(draw(seed), slow.choice(sorted(SLOW_LINK_SETTINGS)))
    return with_two_disks(draw(seed)) if Random(f"{seed} has two disks").random() < TWO_DISKS else draw(seed)


def with_slow_links(plan: Plan, round_trip_ms: int) -> Plan:
    """Makes all links between nodes slow. The timeouts are the defaults, and the faults begin later and last longer."""
    timeouts = ("replica.lag.time.", "broker.heartbeat.", "broker.session.", "controller.quorum.")
    brokers, controllers = (
        {key: value for key, value in settings.items() if not key.startswith(timeouts)}
        for settings in (plan.broker_settings, plan.controller_settings)
    )
    return replace(
        plan,
        faults=tuple(replace(fault, at_ms=10 * round_trip_ms + 2 * fault.at_ms) for fault in plan.faults),
        delays_ms=(0.2, 1.0, 10.0),
        between_nodes_ms=round_trip_ms / 2,
        broker_settings=brokers,
        controller_settings={**controllers, **SLOW_LINK_SETTINGS[round_trip_ms]},
    )


def with_bad_links(plan: Plan) -> Plan:
    """Adds faults of `BAD_LINKS`. The last one lasts long enough for the cluster to work around it, or to fail to."""
    random = Random(f"{plan.seed} bad links")
    kept_ms = random.choice((0, 1_500, 3_000))
    faults = [fault for fault in plan.faults if fault.at_ms < kept_ms]
    at_ms = 300
    for _ in range(random.choice((1, 1, 2, 3))):
        at_ms += random.choice(_PAUSES_MS)
        faults.append(Fault(at_ms, random.choice(BAD_LINKS), random.getrandbits(32)))
    if random.random() < 0.3:  # a broker has to catch up over these links
        faults.append(Fault(at_ms, "kill_broker", random.getrandbits(32)))
        faults.append(Fault(at_ms + 1_500, "restart", random.getrandbits(32)))
    faults.append(Fault(at_ms + random.choice((1_500, 4_000, LASTING_MS)), "calm", 0))
    faults.sort(key=lambda fault: fault.at_ms)
    return replace(plan, faults=tuple(faults))


def with_bucket(plan: Plan) -> Plan:
    """Has all topics copied to a bucket with faults. None is tiered: the oracles take the disks for the only copies."""
    return replace(plan, broker_settings={**plan.broker_settings, **BUCKET_SETTINGS})


def with_two_disks(plan: Plan) -> Plan:
    """Gives each broker two log directories. Replicas move between them, often just before another fault."""
    random = Random(f"{plan.seed} disks")
    moves = (
        Fault(max(0, fault.at_ms - random.choice((0, 2, 10, 100))), "move_to_disk", random.getrandbits(32))
        for fault in random.choices(plan.faults, k=3)
    )
    faults = sorted((*moves, *plan.faults), key=lambda fault: fault.at_ms)
    return replace(plan, faults=tuple(faults), broker_settings={**plan.broker_settings, "log.dirs": ",".join(LOG_DIRS)})


def with_damage(plan: Plan, kinds: tuple[str, ...]) -> Plan:
    """Adds damage of some of these kinds. It takes the place of the later faults, so that the run costs no more."""
    random = Random(f"{plan.seed} damage")
    kept_ms = random.choice((0, 1_500, 3_000, 3_000))
    faults = [fault for fault in plan.faults if fault.at_ms < kept_ms]
    drawn = random.choices(kinds, k=random.choice((1, 2, 2, 3)))
    if "quorum" in drawn:  # the operator does nothing else meanwhile, and starts no controller before it is time
        faults = []
    if scripts.BLACKOUT in drawn:
        faults, drawn = [], [scripts.BLACKOUT]
        plan = replace(plan, controller_settings={**plan.controller_settings, **blackout.CONTROLLER_SETTINGS})
    at_ms = 300
    for kind in drawn:
        at_ms += random.choice(_PAUSES_MS)
        for pause_ms, step, choice in scripts.draw_script(random, kind):
            at_ms += pause_ms
            faults.append(Fault(at_ms, step, choice))
    faults.sort(key=lambda fault: fault.at_ms)
    settings = {**plan.broker_settings, **scripts.broker_settings(random, [fault.kind for fault in faults])}
    return replace(plan, faults=tuple(faults), broker_settings=settings, has_damage=True)


def _drawn(random: Random, settings: Mapping[str, tuple[str, ...]]) -> dict[str, str]:
    return {key: random.choice(values) for key, values in settings.items()}


def _changes_of_permissions(random: Random, end_ms: int) -> Iterator[Fault]:
    """Each permission that is taken away is given back some time later, often after others were taken away, too."""
    for _ in range(random.choice((1, 2, 3))):
        begin_ms = random.randrange(end_ms + 1)
        yield Fault(begin_ms, "forbid", random.getrandbits(32))
        yield Fault(begin_ms + random.choice((100, 500, 1_500)), "permit", 0)


def _throttled_copies(random: Random, end_ms: int) -> Iterator[Fault]:
    """While there is a throttle, a replica moves or a broker misses records. It ends soon, or at the end of the run."""
    at_ms = random.randrange(end_ms + 1)
    yield Fault(at_ms, "throttle", random.getrandbits(32))
    for pause_ms, kind in random.choice((((100, "reassign"),), ((100, "kill_broker"), (1_000, "restart")))):
        at_ms += pause_ms
        yield Fault(at_ms, kind, random.getrandbits(32))
    if random.random() < 0.5:
        yield Fault(at_ms + random.choice((250, 1_000)), "unthrottle", random.getrandbits(32))


def _topic(random: Random, name: str, configs: dict[str, str]) -> Topic:
    configs = {"min.insync.replicas": random.choice(("1", "2", "2", "2")), **configs}
    if random.random() < 0.4:
        configs["segment.bytes"] = random.choice(("600", "2000"))
    if "cleanup.policy" in configs:
        configs |= {"segment.bytes": "1000", "min.cleanable.dirty.ratio": "0.1", "delete.retention.ms": "1000"}
    return Topic(name, random.choice((1, 2)), 3, configs)
