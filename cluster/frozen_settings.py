"""The names, limits and defaults of the settings by which commands are decided at metadata.version 35 and 36. Pure.

Never edit this table. The journals of those levels hold commands, and each controller decides them again at every start
(features.py). Only the controllers' decisions use it: brokers act on today's defaults at every level. It can go when
those levels no longer have to open.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from ..proto.restores import check_setting
from .config_key import (
    BOOLEAN,
    CLEANUP_POLICY,
    PRINTABLE_TEXT,
    RATIO,
    THROTTLED_REPLICAS,
    TOPIC_ID,
    ConfigKey,
    ValueType,
    choice,
    config_key,
    integer,
    long,
)
from .group_settings import DEAD_LETTER_TOPIC_NAME, NAME_LIST, OFFSET_RESET

_NO_LIMIT: Final = "9223372036854775807"


def _key(name: str, value_type: ValueType[Any], default: str | None, broker_name: str = "") -> ConfigKey:
    return config_key(name, value_type, default=default, broker_name=broker_name, doc="")


def _by_name(*keys: ConfigKey) -> Mapping[str, ConfigKey]:
    return {key.name: key for key in keys}


TOPIC_KEYS: Final = _by_name(
    _key("cleanup.policy", CLEANUP_POLICY, "delete", "log.cleanup.policy"),
    _key(
        "compression.type",
        choice("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
        "producer",
        "compression.type",
    ),
    _key("delay.topic.id", TOPIC_ID, ""),
    _key("delete.retention.ms", long(minimum=0), "86400000", "log.cleaner.delete.retention.ms"),
    _key("errors.deadletterqueue.group.enable", BOOLEAN, "false"),
    _key("file.delete.delay.ms", long(minimum=0), "60000", "log.segment.delete.delay.ms"),
    _key("flush.messages", long(minimum=1), _NO_LIMIT, "log.flush.interval.messages"),
    _key("flush.ms", long(minimum=0), _NO_LIMIT, "log.flush.interval.ms"),
    _key("follower.replication.throttled.replicas", THROTTLED_REPLICAS, ""),
    _key("index.interval.bytes", integer(minimum=0), "4096", "log.index.interval.bytes"),
    _key("klamm.copy.of", PRINTABLE_TEXT, ""),
    _key("klamm.delays.paused", BOOLEAN, "false"),
    _key("klamm.topic.ids", PRINTABLE_TEXT, ""),
    _key("klamm.restores", ValueType("string", check_setting, 300_000), ""),
    _key("leader.replication.throttled.replicas", THROTTLED_REPLICAS, ""),
    _key("local.retention.bytes", long(minimum=-2), "-2", "log.local.retention.bytes"),
    _key("local.retention.ms", long(minimum=-2), "-2", "log.local.retention.ms"),
    _key("max.compaction.lag.ms", long(minimum=1), _NO_LIMIT, "log.cleaner.max.compaction.lag.ms"),
    _key("max.decompressed.message.bytes", integer(minimum=1), "2147483639", "max.decompressed.message.bytes"),
    _key("max.message.bytes", integer(minimum=0), "1048588", "message.max.bytes"),
    _key("message.timestamp.after.max.ms", long(minimum=0), "3600000", "log.message.timestamp.after.max.ms"),
    _key("message.timestamp.before.max.ms", long(minimum=0), _NO_LIMIT, "log.message.timestamp.before.max.ms"),
    _key("message.timestamp.type", choice("CreateTime", "LogAppendTime"), "CreateTime", "log.message.timestamp.type"),
    _key("min.cleanable.dirty.ratio", RATIO, "0.5", "log.cleaner.min.cleanable.ratio"),
    _key("min.compaction.lag.ms", long(minimum=0), "0", "log.cleaner.min.compaction.lag.ms"),
    _key("min.insync.replicas", integer(minimum=1), None, "min.insync.replicas"),
    _key("remote.copy.lag.bytes", long(minimum=-1), "-1", "log.remote.copy.lag.bytes"),
    _key("remote.copy.lag.ms", long(minimum=-1), "0", "log.remote.copy.lag.ms"),
    _key("remote.log.copy.disable", BOOLEAN, "false"),
    _key("remote.log.delete.on.disable", BOOLEAN, "false"),
    _key("remote.storage.enable", BOOLEAN, "false"),
    _key("retention.bytes", long(minimum=-1), "-1", "log.retention.bytes"),
    _key("retention.ms", long(minimum=-1), "604800000", "log.retention.ms"),
    _key("segment.bytes", integer(minimum=14), "1073741824", "log.segment.bytes"),
    _key("segment.index.bytes", integer(minimum=4), "10485760", "log.index.size.max.bytes"),
    _key("segment.ms", long(minimum=1), "604800000", "log.roll.ms"),
    _key("unclean.leader.election.enable", BOOLEAN, "false", "unclean.leader.election.enable"),
    _key("compression.gzip.level", integer(minimum=-1, maximum=9), "-1", "compression.gzip.level"),
    _key("compression.lz4.level", integer(minimum=1, maximum=17), "9", "compression.lz4.level"),
    _key("compression.zstd.level", integer(minimum=-131072, maximum=22), "3", "compression.zstd.level"),
    _key("preallocate", BOOLEAN, "false", "log.preallocate"),
    _key("segment.jitter.ms", long(minimum=0), "0", "log.roll.jitter.ms"),
)

CLUSTER_KEYS: Final = _by_name(
    *(replace(key, name=key.broker_synonym, broker_synonym="") for key in TOPIC_KEYS.values() if key.broker_synonym),
    _key("num.partitions", integer(minimum=1, maximum=10_000), "1"),
    _key("default.replication.factor", integer(minimum=1, maximum=1_000), None),
    _key("leader.replication.throttled.rate", long(minimum=0), _NO_LIMIT),
    _key("follower.replication.throttled.rate", long(minimum=0), _NO_LIMIT),
    _key("replica.alter.log.dirs.io.max.bytes.per.second", long(minimum=0), _NO_LIMIT),
)

GROUP_KEYS: Final = _by_name(
    _key("consumer.assignment.interval.ms", integer(minimum=0), "0"),
    _key("consumer.assignor.offload.enable", BOOLEAN, "true"),
    _key("consumer.heartbeat.interval.ms", integer(minimum=1), "5000"),
    _key("consumer.session.timeout.ms", integer(minimum=1), "45000"),
    _key("errors.deadletterqueue.copy.record.enable", BOOLEAN, "false"),
    _key("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC_NAME, ""),
    _key("share.acquire.mode", choice("batch_optimized", "record_limit"), "batch_optimized"),
    _key("share.assignment.interval.ms", integer(minimum=0), "0"),
    _key("share.assignor.offload.enable", BOOLEAN, "true"),
    _key("share.auto.offset.reset", OFFSET_RESET, "latest"),
    _key("share.delivery.count.limit", integer(minimum=1), "5"),
    _key("share.heartbeat.interval.ms", integer(minimum=1), "5000"),
    _key("share.isolation.level", choice("read_committed", "read_uncommitted"), "read_uncommitted"),
    _key("share.partition.max.record.locks", integer(minimum=100), "2000"),
    _key("share.queue.topics", NAME_LIST, ""),
    _key("share.record.lock.duration.ms", integer(minimum=1000), "30000"),
    _key("share.renew.acknowledge.enable", BOOLEAN, "true"),
    _key("share.retry.backoff.max.ms", integer(minimum=0, maximum=604_800_000), "300000"),
    _key("share.retry.backoff.ms", integer(minimum=0, maximum=604_800_000), "0"),
    _key("share.session.timeout.ms", integer(minimum=1), "45000"),
    _key("stall.warning.ms", integer(minimum=0), "1800000"),
    _key("streams.acceptable.recovery.lag", long(minimum=0), "10000"),
    _key("streams.assignment.interval.ms", integer(minimum=0), "0"),
    _key("streams.assignor.name", ValueType("string", str.strip), None),
    _key("streams.assignor.offload.enable", BOOLEAN, "true"),
    _key("streams.heartbeat.interval.ms", integer(minimum=1), "5000"),
    _key("streams.initial.rebalance.delay.ms", integer(minimum=0), "0"),
    _key("streams.num.standby.replicas", integer(minimum=0), "0"),
    _key("streams.num.warmup.replicas", integer(minimum=0), "2"),
    _key("streams.rack.aware.assignment.tags", NAME_LIST, ""),
    _key("streams.session.timeout.ms", integer(minimum=1), "45000"),
    _key("streams.task.offset.interval.ms", integer(minimum=1), "60000"),
)

DYNAMIC_NAMES: Final = frozenset(
    """
    background.threads cordoned.log.dirs errors.deadletterqueue.auto.create.topics.enable
    errors.deadletterqueue.topic.name.prefix follower.fetch.last.tiered.offset.enable
    group.consumer.assignment.interval.ms group.consumer.assignor.offload.enable
    group.coordinator.cached.buffer.max.bytes group.share.assignment.interval.ms group.share.assignor.offload.enable
    group.streams.assignment.interval.ms group.streams.assignor.offload.enable log.cleaner.backoff.ms
    log.cleaner.dedupe.buffer.size log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size
    log.cleaner.io.max.bytes.per.second log.cleaner.threads log.remote.copy.lag.bytes log.remote.copy.lag.ms
    max.connection.creation.rate max.connections max.connections.per.ip max.connections.per.ip.overrides
    max.decompressed.message.bytes metric.reporters num.io.threads num.network.threads num.recovery.threads.per.data.dir
    num.replica.fetchers principal.builder.class producer.id.expiration.ms remote.fetch.max.wait.ms
    remote.list.offsets.request.timeout.ms remote.log.index.file.cache.total.size.bytes
    remote.log.manager.copier.thread.pool.size remote.log.manager.copy.max.bytes.per.second
    remote.log.manager.expiration.thread.pool.size remote.log.manager.fetch.max.bytes.per.second
    remote.log.manager.follower.thread.pool.size remote.log.reader.threads
    replica.alter.log.dirs.io.max.bytes.per.second sasl.enabled.mechanisms sasl.jaas.config sasl.kerberos.kinit.cmd
    sasl.kerberos.min.time.before.relogin sasl.kerberos.principal.to.local.rules sasl.kerberos.service.name
    sasl.kerberos.ticket.renew.jitter sasl.kerberos.ticket.renew.window.factor sasl.login.refresh.buffer.seconds
    sasl.login.refresh.min.period.seconds sasl.login.refresh.window.factor sasl.login.refresh.window.jitter
    sasl.mechanism.inter.broker.protocol share.coordinator.cached.buffer.max.bytes ssl.cipher.suites ssl.client.auth
    ssl.enabled.protocols ssl.endpoint.identification.algorithm ssl.engine.factory.class ssl.key.password
    ssl.keymanager.algorithm ssl.keystore.certificate.chain ssl.keystore.key ssl.keystore.location ssl.keystore.password
    ssl.keystore.type ssl.protocol ssl.provider ssl.secure.random.implementation ssl.trustmanager.algorithm
    ssl.truststore.certificates ssl.truststore.location ssl.truststore.password ssl.truststore.type
    transaction.partition.verification.enable
    """.split()  # noqa: SIM905
)
"""The settings of dynamic_keys.py, without the prefix of a listener."""

BROKER_FILE_KEYS: Final = _by_name(
    _key("num.partitions", integer(minimum=1, maximum=10_000), None),
    _key("default.replication.factor", integer(minimum=1, maximum=1_000), None),
    _key("min.insync.replicas", integer(minimum=1), None),
    _key("delete.topic.enable", BOOLEAN, None),
    _key("remote.log.storage.system.enable", BOOLEAN, None),
)
"""The settings of settings/cluster_wide.py that a broker publishes."""

CONTROLLER_FILE_KEYS: Final = _by_name(
    *BROKER_FILE_KEYS.values(),
    _key("unclean.leader.election.enable", BOOLEAN, None),
    _key("auto.leader.rebalance.enable", BOOLEAN, None),
    _key("leader.imbalance.check.interval.seconds", integer(minimum=1, maximum=9_223_372_036_854_775_807), None),
)

DELETING_KEYS: Final = _by_name(
    _key("log.retention.ms", long(minimum=-1), "-1"),
    _key("log.retention.bytes", long(minimum=-1), "-1"),
    _key("log.local.retention.ms", long(minimum=-2), "-1"),
    _key("log.local.retention.bytes", long(minimum=-2), "-1"),
    _key("log.cleaner.delete.retention.ms", long(minimum=0), "3153600000000"),
    _key("log.cleaner.min.compaction.lag.ms", long(minimum=0), "3153600000000"),
    _key("log.cleanup.policy", CLEANUP_POLICY, ""),
    _key("offsets.retention.minutes", long(minimum=0), "2147483647"),
    _key("transactional.id.expiration.ms", long(minimum=0), "2147483647"),
    _key("producer.id.expiration.ms", long(minimum=0), "2147483647"),
    _key("remote.log.backup.retention.ms", long(minimum=0), "2147483647"),
)
"""The settings of settings/deleting.py. The default stands in for the value of a broker that has not published one."""
