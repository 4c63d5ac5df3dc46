"""Rules of access, SCRAM users and quotas: what controllers accept, and what they keep."""

from typing import Any

import pytest
from harness.metadata_cluster import MetadataCluster, check_round_trips
from klamm.cluster.security.acls import AccessControlFilter, PatternType
from klamm.cluster.security.quotas import CLIENT_ID, IP, USER, entity_parts
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.proto import command_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.security_pb2 import AccessControlEntry, ClientQuota
from klamm.proto.security_pb2 import ScramCredential as ScramMessage

SECRET = bytes(range(32))


@pytest.fixture
def cluster() -> MetadataCluster:
    cluster = MetadataCluster()
    cluster.become_controller()
    cluster.start_brokers(1, 2)
    return cluster


def acl(name: str = "orders", **fields: Any) -> AccessControlEntry:
    values: dict[str, Any] = {
        "resource_type": 2,
        "pattern_type": 3,
        "resource_name": name,
        "principal": "User:ann",
        "host": "*",
        "operation": 3,
        "permission": 3,
        **fields,
    }
    return AccessControlEntry(**values)


def create(cluster: MetadataCluster, *entries: AccessControlEntry) -> list[int]:
    response = cluster.run(create_acls=pb.CreateAclsCommand(entries=entries)).response
    assert not response.error_code, response
    return [entry.error_code for entry in response.create_acls.entries]


def test_an_acl_is_added_once_and_survives_a_snapshot(cluster: MetadataCluster) -> None:
    assert create(cluster, acl(), acl("payments"), acl()) == [0, 0, 0]
    assert create(cluster, acl()) == [0]
    assert cluster.last_records == ()
    assert [entry.name for entry in cluster.image.access_rules.entries] == ["orders", "payments"]
    assert check_round_trips(cluster.state).image.access_rules == cluster.image.access_rules


@pytest.mark.parametrize(
    "fields",
    [
        {"resource_type": 1},
        {"resource_type": 99},
        {"resource_type": 4},  # the cluster has another name
        {"pattern_type": 2},
        {"operation": 1},
        {"permission": 1},
        {"resource_name": ""},
        {"principal": "ann"},
        {"principal": "User:"},
        {"host": ""},
        {"host": "10.0.0.0/33"},
        {"host": "10.0.0.0/255.0.0.0"},
        {"host": "example.org/8"},
        {"principal": "User:" + "a" * 300},
    ],
)
def test_an_acl_that_makes_no_sense_is_refused_and_others_are_added(
    cluster: MetadataCluster, fields: dict[str, Any]
) -> None:
    assert create(cluster, acl(**fields), acl("good")) == [ErrorCode.INVALID_REQUEST, 0]
    assert [entry.name for entry in cluster.image.access_rules.entries] == ["good"]


def test_filters_remove_what_they_mean_and_say_what_that_was(cluster: MetadataCluster) -> None:
    create(cluster, acl("orders"), acl("ord", pattern_type=4), acl("payments"))
    filters = [
        AccessControlFilter(name="orders", pattern_type=PatternType.MATCH).to_message(),
        AccessControlFilter(name="orders").to_message(),
        AccessControlFilter(name="missing").to_message(),
    ]
    response = cluster.run(delete_acls=pb.DeleteAclsCommand(filters=filters)).response
    removed = [[entry.resource_name for entry in each.entries] for each in response.delete_acls.filters]
    assert removed == [["orders", "ord"], ["orders"], []]
    assert [entry.name for entry in cluster.image.access_rules.entries] == ["payments"]


def credential(user: str = "ann", **fields: Any) -> ScramMessage:
    message = ScramCredential.of_password(user, ScramMechanism.SCRAM_SHA_256, "secret", b"salt").to_message()
    for name, value in fields.items():
        setattr(message, name, value)
    return message


def alter_users(
    cluster: MetadataCluster, upsertions: list[ScramMessage], deletions: list[ScramMessage] | None = None
) -> dict[str, int]:
    command = pb.AlterScramCredentialsCommand(upsertions=upsertions, deletions=deletions or [], proposed_secret=SECRET)
    response = cluster.run(alter_scram_credentials=command).response
    assert not response.error_code, response
    return {user.user: user.error_code for user in response.alter_scram_credentials.users}


def test_the_first_user_brings_the_secret_of_the_cluster_and_later_commands_keep_it(cluster: MetadataCluster) -> None:
    assert cluster.image.secret == b""
    assert alter_users(cluster, [credential()]) == {"ann": 0}
    assert cluster.image.secret == SECRET
    cluster.create_topic("a", 1, 1)
    cluster.delete_topic("a")  # writes the record that also has the secret
    command = pb.AlterScramCredentialsCommand(upsertions=[credential("bob")], proposed_secret=b"x" * 32)
    cluster.run(alter_scram_credentials=command)
    assert cluster.image.secret == SECRET
    assert check_round_trips(cluster.state).image.secret == SECRET
    assert {user for user, _ in cluster.image.scram_credentials} == {"ann", "bob"}


def test_a_user_has_a_credential_for_each_mechanism_and_loses_them_one_by_one(cluster: MetadataCluster) -> None:
    strong = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_512, "secret", b"salt").to_message()
    alter_users(cluster, [credential()])
    alter_users(cluster, [strong])
    assert len(cluster.image.scram_credentials) == 2
    assert alter_users(cluster, [], [strong]) == {"ann": 0}
    assert list(cluster.image.scram_credentials) == [("ann", ScramMechanism.SCRAM_SHA_256)]
    assert alter_users(cluster, [], [strong]) == {"ann": ErrorCode.RESOURCE_NOT_FOUND}


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"user": ""}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"user": "a" * 300}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"iterations": 4095}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"iterations": 16385}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"salt": b""}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"stored_key": b"short"}, ErrorCode.UNACCEPTABLE_CREDENTIAL),
        ({"mechanism": 7}, ErrorCode.UNSUPPORTED_SASL_MECHANISM),
    ],
)
def test_a_credential_that_nobody_could_use_is_refused(
    cluster: MetadataCluster, fields: dict[str, Any], error: ErrorCode
) -> None:
    bad = credential(**fields)
    assert alter_users(cluster, [bad, credential("good")]) == {bad.user: error, "good": 0}


def test_a_user_is_changed_once_in_a_request(cluster: MetadataCluster) -> None:
    assert alter_users(cluster, [credential(), credential()]) == {"ann": ErrorCode.DUPLICATE_RESOURCE}
    assert alter_users(cluster, [credential()], [credential()]) == {"ann": ErrorCode.DUPLICATE_RESOURCE}
    assert not cluster.image.scram_credentials


type Entity = tuple[tuple[str, str | None], ...]


def alter_quota(cluster: MetadataCluster, entity: Entity, validate_only: bool = False, **limits: float | None) -> int:
    quotas = [ClientQuota(entity=entity_parts(entity), key=key, value=limit) for key, limit in limits.items()]
    command = pb.AlterClientQuotasCommand(quotas=quotas, validate_only=validate_only)
    response = cluster.run(alter_client_quotas=command).response
    assert len(response.alter_client_quotas.entities) == 1, response
    return response.alter_client_quotas.entities[0].error_code


def test_quotas_are_set_changed_and_removed(cluster: MetadataCluster) -> None:
    ann: Entity = ((USER, "ann"),)
    assert alter_quota(cluster, ann, producer_byte_rate=1000, request_percentage=12.5) == 0
    assert alter_quota(cluster, ((CLIENT_ID, None), (USER, None)), consumer_byte_rate=5) == 0
    assert alter_quota(cluster, ann, producer_byte_rate=2000, validate_only=True) == 0
    assert cluster.image.quotas[ann] == {"producer_byte_rate": 1000, "request_percentage": 12.5}
    assert check_round_trips(cluster.state).image.quotas == cluster.image.quotas
    assert alter_quota(cluster, ann, producer_byte_rate=None, request_percentage=None) == 0
    assert list(cluster.image.quotas) == [((CLIENT_ID, None), (USER, None))]


@pytest.mark.parametrize(
    ("entity", "limits"),
    [
        (((USER, "ann"),), {"no_such_key": 1.0}),
        (((USER, "ann"),), {"producer_byte_rate": 0.0}),
        (((USER, "ann"),), {"producer_byte_rate": 1.5}),
        (((USER, "ann"),), {"producer_byte_rate": float("nan")}),
        (((USER, "ann"),), {"connection_creation_rate": 5.0}),
        (((IP, "10.0.0.1"),), {"producer_byte_rate": 5.0}),
        (((IP, "10.0.0.1"), (USER, "ann")), {"connection_creation_rate": 5.0}),
        (((USER, ""),), {"producer_byte_rate": 5.0}),
        ((("planet", "mars"),), {"producer_byte_rate": 5.0}),
        ((), {"producer_byte_rate": 5.0}),
    ],
)
def test_a_quota_that_makes_no_sense_is_refused(
    cluster: MetadataCluster, entity: Entity, limits: dict[str, float]
) -> None:
    assert alter_quota(cluster, entity, **limits) == ErrorCode.INVALID_REQUEST
    assert not cluster.image.quotas


def test_the_secret_can_be_replaced(cluster: MetadataCluster) -> None:
    assert not cluster.run(replace_secret=pb.ReplaceSecretCommand(secret=b"x" * 32)).response.error_code
    assert check_round_trips(cluster.state).image.secret == b"x" * 32
