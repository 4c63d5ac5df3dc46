"""All rows, in the order in which they run, and names for sets of them.

A row belongs here only if a page quotes it, or if it checks that a change has not made Klamm slower.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from benchmarks.row import Row
from benchmarks.rows import (
    bucket,
    cliffs,
    costs,
    django,
    dramatiq,
    everyday,
    latency,
    migration,
    network,
    ordinary,
    pauses,
    queues,
    recovery,
    registry,
    scaling,
    service,
    sink,
    tables,
    tail_latency,
    throughput,
    tools,
    typed_events,
)

_warm = partial(Row, warm=True)
_klamm_only = partial(Row, klamm_only=True)
_tail = partial(Row, brokers=1, settings=tail_latency.SETTINGS, undisturbed=True)

_REPLICATED_ACCEPTS: Final = {"offsets.topic.replication.factor": "3"}
"""Klamm stores the accepts of a share group in this topic. Kafka has another topic for them, with three replicas."""

# Rows with the same number of brokers share a cluster. So the rows that need a new cluster come first, and the rows
# that kill nodes come last.
COMPARISON: Final = (
    Row("start", "start a new cluster", recovery.start, 3),
    Row("memory", "memory of three nodes", costs.memory, 3),
    _warm("consumer-tool", "kafka-consumer-perf-test", tools.consumer, 3),
    _warm("producer-tool", "kafka-producer-perf-test", tools.producer, 3),
    _warm("latency-tool", "kafka-e2e-latency", tools.latency, 3),
    _warm("produce", "produce large batches, one broker", throughput.produce, 1),
    _warm("consume", "consume, one broker", throughput.consume, 1),
    _warm("produce-replicated", "produce large batches", throughput.produce_replicated, 3),
    _warm("latency", "latency at 1,000 records/s", latency.steady_latency, 3),
    _warm("requests", "one-record requests", latency.one_record_requests, 1),
    _warm("sdk", "Klamm's SDK against confluent-kafka", throughput.sdk, 1),
    _warm("commit", "a transaction's commit, until its record is read", latency.commit_to_visible, 3),
    _warm("transactions", "produce in transactions of 100 ms", throughput.transactions, 3),
    _warm("produce-tls", "produce large batches over TLS", throughput.produce_over_tls, 3, over_tls=True),
    _warm("consume-partitions", "consume, by partitions", throughput.consume_from_many_partitions, 1),
    Row("leader-failover", "kill -9 of a leader", recovery.leader_failover, 3),
    Row("controller-failover", "kill -9 of the active controller", recovery.controller_failover, 3),
    Row("many-partitions", "create, fail over and restart 5,000 partitions", recovery.many_partitions, 3, alone=True),
)
EVERYDAY: Final = (
    Row("compressed", "check a compressed record with a key", everyday.compressed, 1),
    Row("one-by-one", "one record for one consumer", everyday.one_by_one, 1),
    Row("fan-out", "one record for 30 consumers", everyday.fan_out, 1),
    Row("wide-consumer", "one record for a consumer of 200 partitions", everyday.wide_consumer, 1),
    Row("commits", "commit 12 partitions", everyday.commits, 1),
    Row("small-transactions", "a transaction of two records and an offset", everyday.small_transactions, 1),
    Row("monitoring", "metadata, end offsets and commits of 500 partitions", everyday.monitoring, 1),
    Row("short-lived", "a client that sends one record and ends", everyday.short_lived, 1),
    # These come last, because they make the cleaner look for work more often.
    Row("compaction", "compact a record", everyday.compaction, 1),
    Row("beside-compaction", "write beside a compaction", everyday.beside_compaction, 1),
)
# The rows that leave a large broker behind come last.
TAIL: Final = (
    _tail("tail-quiet", "nothing else", tail_latency.quiet),
    _tail("tail-many-rolls", "300 partitions begin a segment together", tail_latency.many_rolls),
    _tail("tail-commits", "500 consumers commit at once", tail_latency.commits),
    _tail("tail-rebalance", "300 members join and leave a group", tail_latency.rebalance),
    _tail("tail-large-heap", "30,000 groups grow by 1,000 a second", tail_latency.large_heap),
    _tail("tail-large-deletion", "a topic of 3,000 partitions is deleted", tail_latency.large_deletion),
    Row("tail-reconnects", "300 clients log in with TLS and SCRAM", tail_latency.reconnects, 0),
)
ORDINARY: Final = (
    _klamm_only("web", "50 tasks that each wait for their record", ordinary.web, 3),
    _klamm_only("distant-web", "50 such tasks, over a link of 50 ms", ordinary.distant_web, 3),
    _klamm_only("send-and-wait", "one thread that waits for each record", ordinary.send_and_wait, 3),
    _klamm_only("round-trip", "one record to a consumer", ordinary.round_trip, 3),
    _klamm_only("script", "a script that sends one record", ordinary.script, 3),
    _klamm_only("bulk", "send without waiting", ordinary.bulk, 3),
    _klamm_only("backlog", "read a backlog", ordinary.backlog, 3),
    # This comes last, because the brokers are busy for a while when its topics are deleted.
    _klamm_only("wide-round-trip", "one record to a consumer of 200 partitions", ordinary.wide_round_trip, 3),
)
SHARE: Final = (
    Row("share-1", "a share group, one broker", queues.share_group, 1, warm=True, alone=True),
    Row("share-3", "a share group, three brokers", queues.share_group, 3, warm=True, settings=_REPLICATED_ACCEPTS),
)
COSTS: Final = (
    Row("request-cost", "processor time of a one-record request", costs.request_cost, 1, alone=True),
    Row("producer-cost", "processor time for Kafka's producer tool", tools.producer_cost, 3, alone=True),
    _klamm_only("one-send", "processor time of one confirmed send", costs.one_send, 1, alone=True),
    _klamm_only("trip", "what a cluster of its own costs a test", costs.trip, 0),
)
SCALING: Final = (
    _klamm_only("workers", "a broker with one worker and with two", scaling.workers, 0),
    _klamm_only("partitions", "the cost of up to 3,000 partitions", scaling.partitions, 0),
    _klamm_only("clients", "the cost of up to 1,000 clients", scaling.clients, 0),
    _klamm_only("groups", "the cost of up to 5,000 groups", scaling.groups, 0),
    _klamm_only("brokers", "the cost of up to 24 brokers", scaling.brokers, 0),
)
LARGE: Final = (
    Row("crash-start", "start after kill -9, with two million batches", cliffs.crash_start, 0),
    Row("change-beside-groups", "create 100 topics beside 60,000 groups", cliffs.change_beside_groups, 0),
    Row("many-keys", "compact 300,000 keys in little memory", cliffs.many_keys, 0),
    Row("large-share-group", "300 members join a share group", cliffs.large_share_group, 0),
)
PAUSES: Final = (
    _klamm_only("stop-pause", "writes during a clean stop, with 10,000 partitions", pauses.stop_pause, 0),
    _klamm_only("crash-pause", "writes after kill -9, with 10,000 partitions", pauses.crash_pause, 0),
)
BUCKET: Final = (
    Row("catch-up", "consume from a bucket that takes 200 ms a call", bucket.catch_up, 0),
    _klamm_only("bucket-read", "a read from the bucket, against one from the disk", bucket.read_cost, 0),
    _klamm_only("bucket-replica", "replace a replica, with a bucket and without", bucket.replace_replica, 0),
    _klamm_only("bucket-producer", "Kafka's producer tool, with a bucket and without", bucket.producer_cost, 0),
    _klamm_only("bucket-commit", "a transaction's commit, with a bucket and without", bucket.commit_latency, 0),
)
TABLES: Final = (
    _klamm_only("scan", "a topic into polars, against two poll loops", tables.scan, 0),
    _klamm_only("write", "a polars frame into a topic, against a produce loop", tables.write, 0),
)
SERVICES: Final = (
    _klamm_only("service-uneven", "a service on eight kinds of uneven work", service.uneven, 1, alone=True),
    _klamm_only("service-rebalance", "the calls that a rebalance repeats", service.rebalance, 1, alone=True),
    _klamm_only("service-batches", "run_batches into PostgreSQL, against a loop", service.batches, 1, alone=True),
)
ROWS: Final = (
    *COMPARISON,
    *EVERYDAY,
    *TAIL,
    *ORDINARY,
    *SHARE,
    _klamm_only("sdk-consumer", "the SDK's consumer beside confluent-kafka", throughput.sdk_consumer, 1, alone=True),
    _klamm_only("typed", "pydantic events, beside confluent-kafka", typed_events.beside_confluent, 0),
    _klamm_only("service", "a service with concurrency=50, against 1", service.concurrency, 3, alone=True),
    _klamm_only("service-faults", "the same with a hot key, and with failures", service.faults, 3, alone=True),
    *SERVICES,
    _klamm_only("jobs", "10,000 jobs for 20 workers of the SDK", queues.jobs, 1, alone=True),
    _klamm_only("django", "Django's tasks, beside RQ and Celery", django.beside_rq_and_celery, 1, alone=True),
    _klamm_only("dramatiq", "Dramatiq on Klamm and on Valkey", dramatiq.beside_valkey, 1, alone=True),
    _klamm_only("waiting", "a million scheduled jobs, against none", queues.waiting, 1, alone=True),
    _klamm_only("migrate", "klamm migrate beside MirrorMaker 2", migration.beside_mirror_maker, 1, alone=True),
    _klamm_only("sink", "1,000 commits of klamm sink", sink.commits, 1, alone=True),
    _klamm_only("table-memory", "the sink and a scan, for 400 MB of JSON", sink.memory, 1, alone=True),
    _klamm_only("upserts", "1,000 upserts into 2 million rows", sink.upserts, 1, alone=True),
    _klamm_only("json-scans", "scans of bad records, and of Connect's JSON", sink.json_scans, 1, alone=True),
    _klamm_only("registry", "a new cluster with a schema registry", registry.first_schema, 0),
    _klamm_only("schemas", "a registry with 10,000 schemas", registry.many_schemas, 0),
    _klamm_only("cliffs", "unusual sizes, and how long other clients wait", cliffs.cliffs, 0),
    *LARGE,
    *PAUSES,
    Row("network", "clients during faults of the network", network.faults, 0),
    *TABLES,
    *BUCKET,
    *COSTS,
    *SCALING,
)
BY_KEY: Final = {row.key: row for row in ROWS}
SETS: Final = {
    "quick": ("start", "memory", "produce", "consume", "produce-replicated", "requests", "sdk", "web", "service"),
    "page": (
        *(row.key for row in COMPARISON + EVERYDAY),
        "share-3",
        "catch-up",
        "dramatiq",
        "migrate",
        "scan",
        "write",
    ),
    **{
        name: tuple(row.key for row in rows)
        for name, rows in {
            "comparison": COMPARISON,
            "everyday": EVERYDAY,
            "tail": TAIL,
            "ordinary": ORDINARY,
            "share": SHARE,
            "services": SERVICES,
            "tables": TABLES,
            "bucket": BUCKET,
            "costs": COSTS,
            "scaling": SCALING,
            "large": LARGE,
            "pauses": PAUSES,
        }.items()
    },
}
