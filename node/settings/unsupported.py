"""Decides how to treat the settings of Apache Kafka that Klamm does not implement.

A setting that only tunes Kafka, or belongs to something that Klamm does without, is ignored, and the log says so. One
whose loss would weaken safety or security, or mislead about where users' records are placed, is refused, with what to
do. A declared key always takes precedence over these tables. docs/reference/kafka-settings.md is generated from them.
"""

from dataclasses import dataclass
from typing import Final

from ...cluster.topic_tuning import WITHOUT_EFFECT


@dataclass(frozen=True, slots=True)
class Ignored:
    """A setting that is accepted, and has no effect. Only the number `harmful` is refused, with `advice`."""

    reason: str
    harmful: int | None = None
    advice: str = ""

    def refuses(self, value: str) -> bool:
        """Returns True if the value asks for something that Klamm does not do."""
        try:
            return int(value) == self.harmful
        except ValueError:
            return False


@dataclass(frozen=True, slots=True)
class Refused:
    """A setting that keeps a node from starting, unless it is empty or has one of the values in `harmless`."""

    advice: str
    harmless: str = ""

    def refuses(self, value: str) -> bool:
        """Returns True if the value asks for something that Klamm does not do."""
        return value.lower() not in ("", *self.harmless.lower().split())


_TUNES: Final = "tunes Kafka's threads, buffers or timers"
# By reason. A name that ends with a dot stands for all that begin with it.
_IGNORED: Final = {
    _TUNES: """
        add.partitions.to.txn. background.threads controller.performance. controller.socket.timeout.ms
        delete.records.purgatory.purge.interval.requests fetch.purgatory.purge.interval.requests
        group.consumer.assignor.offload.enable group.share.assignor.offload.enable
        group.streams.assignor.offload.enable share.fetch.purgatory.purge.interval.requests
        group.consumer.regex.refresh.interval.ms group.coordinator.append.linger.ms
        group.coordinator.background.threads group.coordinator.cached.buffer.max.bytes group.coordinator.threads
        initial.broker.registration.timeout.ms log.cleaner.io.buffer. log.dir.failure.timeout.ms
        log.flush.offset.checkpoint.interval.ms
        log.flush.start.offset.checkpoint.interval.ms log.initial.task.delay.ms max.request.partition.size.limit
        num.io.threads num.network.threads num.recovery.threads.per.data.dir num.replica.alter.log.dirs.threads
        offsets.topic.compression.codec producer.purgatory.purge.interval.requests queued.max.requests
        request.timeout.ms sasl.oauthbearer.jwks.endpoint.retry. server.max.startup.time.ms
        socket.connection.setup.timeout.max.ms socket.listen.backlog.size socket.send.buffer.bytes
        transaction.abort.timed.out.transaction.cleanup.interval.ms
        transaction.remove.expired.transaction.cleanup.interval.ms unclean.leader.election.interval.ms
    """,
    "tunes Kafka's replication; Klamm's followers get records of any size over streams": """
        num.replica.fetchers replica.fetch. replica.high.watermark.checkpoint.interval.ms replica.socket.timeout.ms
    """,
    "tunes Kafka's metadata log; Klamm's has [settings of its own](../reference/configuration.md#controllers)": """
        controller.quorum.append.linger.ms controller.quorum.election.backoff.max.ms
        controller.quorum.election.timeout.ms controller.quorum.fetch. controller.quorum.request.timeout.ms
        controller.quorum.retry.backoff.ms internal.metadata. metadata.log.max. metadata.log.segment. metadata.max.
    """,
    "tunes the windows in which Kafka measures rates; the quotas themselves apply": """
        alter.log.dirs.replication.quota.window. controller.quota.window. quota.window. replication.quota.window.
    """,
    "tunes Kafka's metrics; Klamm serves [its own](../operations/monitoring.md)": """
        kafka.metrics. metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms
        telemetry.max.bytes
    """,
    "Klamm always does this": "controlled.shutdown.enable transaction.partition.verification.enable",
    "no kind of group can be switched off with it": "group.coordinator.rebalance.protocols",
    "a listener opens when the node can check the permissions of its clients": "early.start.listeners",
    "Klamm needs no share coordinator: a share group's state is in __consumer_offsets": """
        group.share.initialize.retry.interval.ms share.coordinator.
    """,
    "names a part of Kafka's own share groups": "group.share.dlq.manager.class.name group.share.persister.class.name",
    "streams groups get no warm-up tasks, as in Kafka 4.4": """
        group.streams.acceptable.recovery.lag group.streams.max.warmup.replicas group.streams.num.warmup.replicas
    """,
    "Klamm stores no descriptions of topologies": "group.streams.topology.description.plugin.class",
    "Klamm's tiered storage needs no plug-in and no tuning; see remote.log.storage.url": """
        follower.fetch.last.tiered.offset.enable remote.fetch. remote.list. remote.log.index. remote.log.manager.
        remote.log.metadata. remote.log.reader. remote.log.storage.manager. rlmm. rsm.
    """,
    "Klamm issues no delegation tokens": "delegation.token.",
    "Klamm has no Kerberos, and refuses logins by GSSAPI": "sasl.kerberos.",
    "Klamm has none of Kafka's unstable features": "transaction.two.phase.commit.enable unstable.",
    "is for a broker that logs in at others; "
    "[nodes need no more](../security/index.md#inter-broker-security-from-kafka) than a secret": """
        sasl.client.callback.handler.class sasl.login. sasl.oauthbearer.assertion. sasl.oauthbearer.client.credentials.
        sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.scope sasl.oauthbearer.token.endpoint.url
    """,
    "permissions depend on the user alone, as with Kafka's own authorizer": "sasl.oauthbearer.scope.claim.name",
    "chooses a part of Java's TLS": """
        ssl.keymanager.algorithm ssl.protocol ssl.provider ssl.secure.random.implementation ssl.trustmanager.algorithm
    """,
    "is for ZooKeeper, for Confluent's server, or for clients": """
        confluent. sasl.mechanism sasl.mechanisms sasl.password sasl.username security.protocol zookeeper.
    """,
}

_NO_CODE: Final = "Klamm runs no code that settings name"
_NO_POLICY: Final = Refused(
    f"{_NO_CODE}; remove it, and limit who may change topics with ACLs (docs/security/access.md)"
)
_REFUSED: Final = {
    "alter.config.policy.class.name": _NO_POLICY,
    "client.quota.callback.class": Refused(
        f"{_NO_CODE}; remove it, and set quotas (docs/security/access.md#limit-clients-with-quotas)"
    ),
    "confluent.log.placement.constraints": Refused(
        "Klamm spreads replicas over all racks; remove it, and set broker.rack or name the replicas of each topic"
    ),
    "confluent.tier.enable": Refused(
        "Klamm would keep all records on its disks; remove it, and set up tiering (docs/operations/object-storage.md)",
        "false",
    ),
    "controller.quorum.auto.join.enable": Refused(
        "remove it, and give a new controller its vote with `klamm controller add`", "false"
    ),
    "cordoned.log.dirs": Refused(
        "Klamm places new replicas in every directory; remove it, and to retire a disk, move its replicas and take it "
        "out of log.dirs, as the guide (docs/operations/disks.md) says"
    ),
    "create.topic.policy.class.name": _NO_POLICY,
    "principal.builder.class": Refused(
        f"{_NO_CODE}; use ssl.principal.mapping.rules instead",
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    ),
    "rsm.config.encryption.enabled": Refused(
        "Klamm does not encrypt the records in its bucket; remove it, and turn on the bucket's own encryption", "false"
    ),
    "sasl.oauthbearer.jwt.validator.class": Refused(
        f"{_NO_CODE}; remove it, and set sasl.oauthbearer.jwks.endpoint.url",
        "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator "
        "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
    ),
    "security.providers": Refused(f"{_NO_CODE}; remove it"),
    "ssl.engine.factory.class": Refused(f"{_NO_CODE}; remove it"),
}

UNSUPPORTED: Final[dict[str, Ignored | Refused]] = {
    **{name: Ignored(reason) for reason, names in _IGNORED.items() for name in names.split()},
    **{name: Ignored(reason) for name, reason in WITHOUT_EFFECT.items()},
    "log.roll.jitter.hours": Ignored(WITHOUT_EFFECT["log.roll.jitter.ms"]),
    "log.cleaner.threads": Ignored(
        _TUNES, harmful=0, advice="0 does not stop compaction; set log.cleaner.enable=false in the broker's file"
    ),
    **_REFUSED,
}


def unsupported(name: str) -> Ignored | Refused | None:
    """Returns how to treat a setting that the node does not declare. None if these tables do not have it."""
    beginnings = (name[: at + 1] for at, character in enumerate(name) if character == ".")
    return next((UNSUPPORTED[candidate] for candidate in (name, *beginnings) if candidate in UNSUPPORTED), None)


def unsupported_for_groups(name: str) -> Ignored | Refused | None:
    """Works like `unsupported` for a group's setting, which is treated like the brokers' settings of its kind."""
    return unsupported(f"group.{name}")
