"""The index of all special cases for client libraries (`CLIENT_CASES`), and how the broker recognizes a library. Pure.

A special case is behaviour that the protocol does not require, but some library needs. Its code stays where it acts,
under a comment that names its row. Its test has that name in the mark `hole`.
docs/contributing/recipes.md says how to add one.

Clients name their software in ApiVersions (KIP-511).
"""

from enum import Enum, auto
from typing import Final, NamedTuple

from .typed.api_versions import ApiVersionsRequest


class ClientLibrary(Enum):
    """The libraries that the broker tells apart by their names."""

    LIBRDKAFKA = auto()  # also in the clients of Confluent for Python, Go, .NET and JavaScript
    OTHER = auto()


def library_of(request: ApiVersionsRequest) -> ClientLibrary:
    """Returns the library that has sent this request of ApiVersions."""
    name = request.client_software_name
    if name.startswith("confluent-kafka-") or "rdkafka" in name + request.client_software_version:
        return ClientLibrary.LIBRDKAFKA
    return ClientLibrary.OTHER


def software_of(request: ApiVersionsRequest) -> str:
    """Returns the name and version of the software in this request of ApiVersions; "" if it has none."""
    software = f"{request.client_software_name[:60]} {request.client_software_version[:60]}".strip()
    return software if software.isascii() and software.isprintable() else ""


class Evidence(Enum):
    """What the test of a special case shows."""

    LIBRARY = auto()  # the real library runs, and misbehaves without the case
    RESPONSE = auto()  # the real library runs; its fault is a race or a delay, so the test checks what it receives
    REPLAY = auto()  # the library does not run in the tests; the test sends the requests that it would send


class ClientCase(NamedTuple):
    """One special case."""

    name: str
    library: str
    versions: str  # in which it was seen, in the order of the libraries
    file: str
    what: str
    evidence: Evidence = Evidence.LIBRARY


CLIENT_CASES: Final = (
    # --- chosen by the name of the client ---
    ClientCase(
        name="offset-fetch-reconnect",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/offset_fetch.py",
        what="The connection is closed instead of NOT_COORDINATOR, which it does not retry (its issue 5586).",
    ),
    ClientCase(
        name="lost-heartbeat-response",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/consumer_group_heartbeat.py",
        what="It sends no full heartbeat after a time-out. Each response has its assignment; its last epoch counts.",
    ),
    ClientCase(
        name="member-id-before-high-epoch",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/shared/member_ids.py",
        what="A response with an epoch of 2**24 or more has no member id. It would append the epoch's bytes to its id.",
    ),
    # --- producers ---
    ClientCase(
        name="overtaking-batch",
        library="librdkafka",
        versions="2.16",
        file="broker/replication/client_workarounds.py",
        what="A batch behind a refused one is refused, too. Its ack would count for both.",
    ),
    ClientCase(
        name="unknown-producer",
        library="librdkafka",
        versions="2.16",
        file="broker/log/producers/producer_state.py",
        what="At a later leader a new producer must begin at sequence 0. An ack would count for lost batches.",
    ),
    ClientCase(
        name="early-batch",
        library="librdkafka",
        versions="2.16",
        file="broker/replication/client_workarounds.py",
        what="A later leader refuses a gap once with a retriable error; the usual one stops the producer.",
    ),
    ClientCase(
        name="any-sequence-after-a-minute",
        library="aiokafka",
        versions="0.15",
        file="broker/replication/client_workarounds.py",
        what="It keeps its epoch after `unknown-producer`, and could never write again.",
    ),
    ClientCase(
        name="produce-version-0",
        library="librdkafka",
        versions="2.0.2",
        file="broker/kafka/table.py",
        what="Produce is advertised from version 0 on, or the client does not compress (KAFKA-18659).",
    ),
    ClientCase(
        name="max-timestamp",
        library="kafka-go, Sarama",
        versions="0.4, before its pull request 3108",
        file="broker/replication/batches/prepared_batch.py",
        what="The largest timestamp in a batch's header is corrected, as in Kafka.",
        evidence=Evidence.REPLAY,
    ),
    ClientCase(
        name="repeated-commit",
        library="Flink's Kafka connector",
        versions="5.0",
        file="broker/transactions/decisions.py",
        what="After a crash it repeats with protocol 1 a commit that it made with protocol 2.",
        evidence=Evidence.REPLAY,
    ),
    # --- consumers and groups ---
    ClientCase(
        name="record-attributes",
        library="kafka-python, aiokafka",
        versions="3.0, 0.14",
        file="proto/records/check.py",
        what="Records with attributes above 127 are refused, because these consumers would misread them.",
    ),
    ClientCase(
        name="empty-batches",
        library="kafka-go",
        versions="0.4",
        file="broker/replication/gaps.py",
        what="Consumers get no empty batches. It would panic at two in a row, and start again at offset 1 after one.",
    ),
    ClientCase(
        name="no-closing-marker",
        library="kafka-go",
        versions="0.4",
        file="broker/kafka/handlers/fetch.py",
        what="Fetch version 10 gets no closing marker at the end of a log. It would hand that to the program.",
    ),
    ClientCase(
        name="join-of-replaced-group",
        library="librdkafka",
        versions="2.16",
        file="broker/groups/classic/rebalance.py",
        what="A join that waits while its group changes type succeeds; an error would reach the application.",
    ),
    ClientCase(
        name="leader-epoch-0",
        library="Sarama, franz-go",
        versions="1.41 to 1.42.0, any",
        file="broker/groups/commit_topics.py",
        what='In a commit, leader epoch 0 may mean "unknown"; the next consumer would read everything again.',
        evidence=Evidence.REPLAY,
    ),
    ClientCase(
        name="commit-after-restore",
        library="aiokafka",
        versions="0.15",
        file="broker/kafka/lost_membership.py",
        what="A member from before a restore cannot commit without a generation; its group would skip new records.",
        evidence=Evidence.LIBRARY,
    ),
    ClientCase(
        name="aliases-before-partitions",
        library="librdkafka",
        versions="2.15, 2.16",
        file="broker/kafka/handlers/share_group_heartbeat.py",
        what="A share consumer learns its topics before its first partitions, or its close() sometimes hangs.",
        evidence=Evidence.RESPONSE,
    ),
    ClientCase(
        name="topic-of-alias",
        library="librdkafka",
        versions="2.15, 2.16",
        file="broker/kafka/handlers/metadata.py",
        what="The other half of `aliases-before-partitions`: asked for an alias, Metadata describes its topic.",
        evidence=Evidence.RESPONSE,
    ),
    # --- brokers that fail ---
    ClientCase(
        name="wait-for-new-leader",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/metadata.py",
        what="Metadata waits for the successor of a crashed leader; the client would ask again only a second later.",
        evidence=Evidence.RESPONSE,
    ),
    ClientCase(
        name="wait-for-new-coordinator",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/find_coordinator.py",
        what="FindCoordinator waits likewise; the client may wait for the old one forever (its issues 5456, 5511).",
        evidence=Evidence.RESPONSE,
    ),
    ClientCase(
        name="wake-stalled-producer",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/add_offsets_to_txn.py",
        what="If it may be waiting for a former group coordinator, its connection is closed; it then asks again.",
        evidence=Evidence.RESPONSE,
    ),
    ClientCase(
        name="crashed-broker-listed",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/metadata.py",
        what="A crashed broker stays in the metadata for a second, or the client often forgets the new leader.",
        evidence=Evidence.RESPONSE,
    ),
    ClientCase(
        name="all-brokers-fenced",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/metadata.py",
        what="Metadata never lists no broker at all, after which the client may never send another request.",
        evidence=Evidence.RESPONSE,
    ),
    # --- connections and logins ---
    ClientCase(
        name="telemetry-subscription-id",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/handlers/shared/client_telemetry.py",
        what="The empty subscription has id 0, or each new client prints a line.",
    ),
    ClientCase(
        name="tls-alert",
        library="Kafka's Java client",
        versions="4.3",
        file="broker/kafka/wrong_protocol.py",
        what="TLS at a listener without it gets an alert; after a closed connection the client keeps trying.",
    ),
    ClientCase(
        name="no-tls-alert",
        library="librdkafka",
        versions="2.16",
        file="broker/kafka/wrong_protocol.py",
        what="It gets no such alert, because it explains a closed connection better.",
    ),
    ClientCase(
        name="scram-nonce",
        library="librdkafka",
        versions="before 2.6.1",
        file="broker/security/sasl/scram.py",
        what="Its last SCRAM message repeats its part of the nonce, so only the end is compared, as in Kafka.",
    ),
    ClientCase(
        name="refused-token",
        library="kafkajs",
        versions="2.2.4",
        file="broker/kafka/sasl_login.py",
        what="A refused OAUTHBEARER token gets an error code at once; the client does not read RFC 7628's message.",
        evidence=Evidence.REPLAY,
    ),
    ClientCase(
        name="close-delay",
        library="kafka-python",
        versions="3.0",
        file="broker/kafka/connection.py",
        what="After a failed login the connection stays open for a moment, or the client loses the reason.",
    ),
)
