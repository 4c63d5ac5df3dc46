"""Writes the tables of docs/reference/compatibility.md. `make docs` runs it, and a test checks that the page is up to
date.

The list of APIs comes from broker/kafka/table.py, which brokers also use to answer ApiVersions. The versions of Apache
Kafka 4.4 are those of its message schemas, which the kio package has.
"""

import re
import tomllib
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from kio.schema.index import schema_name_map
from klamm.broker.kafka.table import APIS
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS
from klamm.controller.config import CONTROLLER_DEFINITION

PAGE: Final = Path(__file__).parent / "reference" / "compatibility.md"
_KAFKA_TESTS: Final = Path(__file__).parents[1] / "tests" / "contract" / "kafka_tests" / "expectations.toml"
_PART: Final = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)

_REMARKS: Final = {
    "api_versions": "reports the [features](#features) that Klamm has; checks the cluster and node id (KIP-1242)",
    "init_producer_id": "version 6 (two-phase commit, KIP-939) is unstable in Kafka too",
    "find_coordinator": "key type 2 names the coordinator of the share group, which stores its state",
    "describe_share_group_offsets": "start offset and lag come from the leader of the partition",
    "produce": "record batches with magic 2 only",
    "fetch": "with fetch sessions (KIP-227), closest replica (KIP-392) and leader hints (KIP-951)",
    "consumer_group_heartbeat": "KIP-848; see [Rebalances](../use/consumers.md#rebalances)",
    "share_group_heartbeat": "KIP-932; a member gets its partitions as it joins",
    "share_fetch": "ignores the batch size; may send only the acquired part of a large batch",
    "streams_group_heartbeat": "KIP-1071; see [Kafka Streams](../use/consumers.md#kafka-streams)",
    "get_telemetry_subscriptions": "returns an empty subscription (KIP-714)",
    "push_telemetry": "checks the metrics and ignores them (KIP-714)",
    "sasl_handshake": "on a listener without SASL it returns ILLEGAL_SASL_STATE, like Kafka",
    "sasl_authenticate": "as for SaslHandshake",
    "describe_acls": "without an authorizer it returns SECURITY_DISABLED, like Kafka",
    "create_acls": "as for DescribeAcls",
    "delete_acls": "as for DescribeAcls",
    "unregister_broker": "for brokers that have stopped",
    "update_features": "raises `metadata.version`; no downgrade",
    "unregister_controller": "only for controllers that no longer vote",
    "create_delegation_token": "always an error, as in Kafka without `delegation.token.secret.key`",
    "renew_delegation_token": "always an error",
    "expire_delegation_token": "always an error",
    "describe_delegation_token": "always an error",
    "describe_quorum": "brokers are not observers; offsets are indexes of the Raft log",
}
_MISSING: Final = {
    "descriptions of topologies (KIP-1331), which need a plug-in in Kafka": (
        "streams_group_topology_description_update",
    ),
}


# By key: Kafka's default, Klamm's default in words if it depends on the cluster, and the effect of the difference.
_DEFAULTS: Final = {
    "log.retention.ms": (
        "604800000",
        "",
        "records stay until you [set a retention](../use/retention.md); clusters of the test kit have Kafka's week",
    ),
    "log.flush.interval.messages": (
        "no limit",
        "",
        "a record is [synced to disk](../operations/disks.md#power-failures-and-fsync) before it is acknowledged or "
        "read; a topic's `flush.messages` has the same default",
    ),
    "min.insync.replicas": (
        "1",
        "2 for topics with 3 or more replicas, otherwise 1",
        "if only one replica is in sync, writes with acks=all fail with NOT_ENOUGH_REPLICAS, and consumers get no new "
        "records",
    ),
    "default.replication.factor": (
        "1",
        "3, or the number of [voters or brokers](configuration.md#default-replication-factors) if there are fewer",
        "new topics have three replicas by default",
    ),
    "offsets.retention.minutes": ("10080", "", "a group keeps its committed offsets until you delete it"),
    "replica.lag.time.max.ms": (
        "30000",
        "",
        "a slow follower is removed from the in-sync replicas after 10 s, and then no longer delays acks=all; "
        "unless you set this, one behind a broken link is removed after about 4 s",
    ),
    "broker.session.timeout.ms": (
        "9000",
        "",
        "a paused or unreachable broker is replaced after 2 s, or later in a large cluster",
    ),
    "broker.heartbeat.interval.ms": ("2000", "", "heartbeats must be more frequent than the session timeout"),
    "group.initial.rebalance.delay.ms": ("3000", "", "a new group starts without a fixed delay"),
    "group.consumer.assignment.interval.ms": (
        "1000",
        "0 up to 50 members, then 1000",
        "a small group with the protocol of KIP-848 is assigned again as soon as a member joins or leaves",
    ),
    "group.share.assignment.interval.ms": (
        "1000",
        "0 up to 50 members, then 1000",
        "a new member of a small share group gets partitions at once",
    ),
    "group.share.delivery.count.limit": (
        "5",
        "20",
        "a job gets 20 attempts with growing pauses, and then [becomes a dead letter](../reference/queues.md#defaults),"
        " where Kafka retries at once and drops it",
    ),
    "group.share.min.delivery.count.limit": ("2", "", "a share group may give each record a single attempt"),
    "group.share.max.delivery.count.limit": ("10", "", "a share group may give each record up to 100 attempts"),
    "group.share.min.record.lock.duration.ms": ("15000", "", "a share group may have locks of 5 s"),
    "group.share.max.record.lock.duration.ms": ("60000", "", "a share group may have locks of 12 h"),
    "group.max.size": ("no limit", "", "further members are refused"),
    "group.consumer.max.size": ("no limit", "", "the same for groups with the protocol of KIP-848"),
    "group.streams.max.size": ("no limit", "", "the same for streams groups"),
    "group.streams.initial.rebalance.delay.ms": ("3000", "", "the first thread of a streams group starts immediately"),
    "group.streams.assignment.interval.ms": (
        "1000",
        "0 up to 50 members, then 1000",
        "the tasks of a small group are assigned again as soon as a member joins or leaves",
    ),
    "offsets.topic.segment.bytes": (
        "104857600",
        "",
        "a new group coordinator has less to load, so it takes over sooner",
    ),
    "transaction.state.log.segment.bytes": ("104857600", "", "the same for transactions"),
    "fetch.max.bytes": (
        "57671680",
        "",
        "a response has at most 16 MiB or one batch, even if the consumer asks for more",
    ),
    "max.connections": ("no limit", "", "further connections are closed, to limit memory use"),
    "queued.max.request.bytes": (
        "no limit",
        "",
        "once a user has used up their share, the broker pauses that user's large requests",
    ),
}


def _title(name: str) -> str:
    return "".join(part.capitalize() for part in name.split("_"))


def _range(versions: Iterable[int]) -> str:
    low, high = min(versions), max(versions)
    return str(low) if low == high else f"{low} to {high}"


def apis() -> str:
    """Returns one row for each supported API."""
    rows = ["| key | API | versions | versions of Kafka 4.4 | notes |", "| --- | --- | --- | --- | --- |"]
    for key, api in sorted(APIS.items()):
        served = range(api.min_version, api.max_version + 1)
        of_kafka = schema_name_map[api.name]
        rows.append(
            f"| {key} | {_title(api.name)} | {_range(served)} | {_range(of_kafka)} | {_REMARKS.get(api.name, '')} |"
        )
    return "\n".join(rows) + "\n"


def missing() -> str:
    """Returns the APIs that are not supported, by purpose."""
    served = {api.name for api in APIS.values()}
    rows = ["| feature | APIs |", "| --- | --- |"]
    for purpose, names in _MISSING.items():
        wrong = [name for name in names if name in served]
        if wrong:
            raise ValueError(f"{wrong} are supported; remove them from the list of missing APIs")
        rows.append(f"| {purpose} | {', '.join(_title(name) for name in names)} |")
    return "\n".join(rows) + "\n"


def defaults() -> str:
    """Returns the settings whose defaults differ from Kafka's."""
    rows = ["| setting | Kafka 4 | Klamm | effect |", "| --- | --- | --- | --- |"]
    for name, (of_kafka, in_words, effect) in _DEFAULTS.items():
        key = CONTROLLER_DEFINITION.keys.get(name) or BROKER_DEFINITION.keys[name]
        default = key.default
        if default is None and not in_words:  # a broker's default for topics is declared with the topics' setting
            default = CLUSTER_CONFIG_KEYS[name].default
        if (default is None) != bool(in_words) or str(default) == of_kafka:
            raise ValueError(f"the default of {name} is {default}; correct the list of differences from Kafka")
        rows.append(f"| `{name}` | {of_kafka} | {in_words or default} | {effect} |")
    return "\n".join(rows) + "\n"


def kafka_tests() -> str:
    """Returns the results of Kafka's own tests. The job `kafka-tests` checks the list that they are counted from."""
    expectations = tomllib.loads(_KAFKA_TESTS.read_text(encoding="utf-8"))
    classes = expectations["passing"]
    failures: Counter[str] = Counter()
    for group in expectations["failing"]:
        failures[group["kind"]] += sum(len(tests) for tests in group["tests"].values())
    rows = [
        f"| result in {len(classes)} classes | tests |",
        "| --- | --- |",
        f"| pass | {sum(classes.values()):,} |",
        f"| fail because of a documented difference | {failures['difference']} |",
        f"| fail because of a message's wording, or an order | {failures['wording'] + failures['order']} |",
        f"| do not apply, because they need the insides of Kafka's servers | {failures['insides']} |",
    ]
    return "\n".join(rows) + "\n"


def page(text: str) -> str:
    """Returns the page with its tables generated again."""
    makers = {"apis": apis, "missing": missing, "defaults": defaults, "kafka_tests": kafka_tests}
    return _PART.sub(lambda part: part[1] + makers[part[2]]() + part[3], text)


if __name__ == "__main__":
    PAGE.write_text(page(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
