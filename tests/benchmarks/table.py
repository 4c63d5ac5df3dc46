"""All rows, in the order in which they run, and names for sets of them.

A row belongs here only if the performance page quotes it, or if it checks that a change has not made Klamm slower.
"""

from functools import partial
from typing import Final

from benchmarks.row import Row
from benchmarks.rows import (
    cliffs,
    costs,
    everyday,
    network,
    ordinary,
    pauses,
    queues,
    recovery,
    scaling,
    tables,
    tail_latency,
    throughput,
)

_klamm_only = partial(Row, klamm_only=True)
_tail = partial(Row, brokers=1, undisturbed=True)

# These rows share a cluster. So the rows that need a new one come first, and the rows that kill nodes come last.
COMPARISON: Final = (
    Row("start", "start a new cluster", recovery.start, 3),
    Row("memory", "memory of three nodes", costs.memory, 3, warm=True),
    Row("large-batches", "produce large batches", throughput.large_batches, 3, warm=True),
    Row("tools", "Kafka's producer and consumer tools", throughput.tools, 3),
    Row("latency", "one record from a producer to a consumer", everyday.latency, 3),
    Row("leader-failover", "kill -9 of a leader", recovery.leader_failover, 3),
    Row("controller-failover", "kill -9 of the active controller", recovery.controller_failover, 3),
)
EVERYDAY: Final = (
    Row("commits", "commit 12 partitions", everyday.commits, 1),
    Row("transactions", "a transaction of two records and an offset", everyday.small_transactions, 1),
    Row("small-records", "processor time of a small record in a batch", everyday.small_records, 1),
    Row("jobs", "take a backlog of jobs in a share group", queues.share_group, 1),
    Row("compaction", "write beside a compaction", everyday.compaction, 1),
    # This comes last, because the brokers are busy for a while when its topic is deleted.
    Row("monitoring", "metadata, end offsets and commits of 500 partitions", everyday.monitoring, 1),
)
TAIL: Final = (
    _tail("tail-quiet", "nothing else happens", tail_latency.quiet),
    _tail("tail-commits", "500 consumers commit at once", tail_latency.commits),
    _tail("tail-rebalance", "300 members join and leave a group", tail_latency.rebalance),
)
SDK: Final = (
    _klamm_only("send-and-wait", "one thread that waits for each record", ordinary.send_and_wait, 3),
    _klamm_only("round-trip", "one record to a consumer", ordinary.round_trip, 3),
    _klamm_only("web", "50 tasks that each wait for their record", ordinary.web, 3),
    _klamm_only("script", "a script that sends one record", ordinary.script, 3),
    _klamm_only("bulk", "send without waiting", ordinary.bulk, 3),
    _klamm_only("backlog", "read a backlog", ordinary.backlog, 3),
    _klamm_only("queue-worker", "a worker that accepts a backlog of jobs", ordinary.worker, 3),
)
SIZES: Final = (
    _klamm_only("workers", "a broker with one worker and with two", scaling.workers, 0),
    _klamm_only("partitions", "the cost of 3,000 partitions", scaling.partitions, 3, alone=True),
    _klamm_only("groups", "the cost of 5,000 groups", scaling.groups, 1, alone=True),
)
PAGE: Final = (
    _klamm_only("disk", "the time of a sync", costs.disk, 0),
    *COMPARISON,
    *EVERYDAY,
    *TAIL,
    *SDK,
    _klamm_only("scan", "a topic into polars, against two poll loops", tables.scan, 0),
    *SIZES,
)

# No page quotes the other rows. They guard against slowdowns.
COSTS: Final = (
    Row("request-cost", "processor time of a one-record request", costs.request_cost, 1, alone=True),
    Row("producer-cost", "processor time for Kafka's producer tool", throughput.producer_cost, 3, alone=True),
    _klamm_only("one-send", "processor time of one confirmed send", costs.one_send, 1, alone=True),
    _klamm_only("trip", "what a cluster of its own costs a test", costs.trip, 0),
)
PAUSES: Final = (
    _klamm_only("stop-pause", "writes during a clean stop, with 10,000 partitions", pauses.stop_pause, 0),
    _klamm_only("crash-pause", "writes after kill -9, with 10,000 partitions", pauses.crash_pause, 0),
)
ROWS: Final = (
    *PAGE,
    *COSTS,
    *PAUSES,
    _klamm_only("cliffs", "unusual sizes, and how long other clients wait", cliffs.cliffs, 0),
    Row("network", "clients during faults of the network", network.faults, 0),
)
BY_KEY: Final = {row.key: row for row in ROWS}
SETS: Final = {
    "costs": ("small-records", *(row.key for row in COSTS)),
    "quick": ("start", "memory", "large-batches", "latency", "send-and-wait", "bulk"),
    **{
        name: tuple(row.key for row in rows)
        for name, rows in {
            "page": PAGE,
            "comparison": COMPARISON,
            "everyday": EVERYDAY,
            "tail": TAIL,
            "sdk": SDK,
            "sizes": SIZES,
            "pauses": PAUSES,
        }.items()
    },
}
