"""ACLs, quotas and SCRAM users over Kafka's protocol, decided by the controllers' real rules."""

from datetime import timedelta
from typing import Any

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import MetadataCluster, cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.security.identity import ClientIdentity
from klamm.cluster.security.acls import PatternType
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.security.authorization import Authorization

ADMIN, ANN = ClientIdentity("User:admin", "127.0.0.1"), ClientIdentity("User:ann", "127.0.0.1")


@pytest.fixture
def handlers() -> Handlers:
    handlers = Handlers(cluster_of(1), authorization=Authorization(True, frozenset({"User:admin"})))
    handlers.client = ADMIN
    return handlers


def acl(name: str = "orders", operation: int = 3, **fields: Any) -> dict[str, Any]:
    return {
        "resource_type": 2,
        "resource_name": name,
        "principal": "User:ann",
        "host": "*",
        "operation": operation,
        "permission_type": 3,
        **fields,
    }


EVERYTHING: dict[str, Any] = {"resource_type_filter": 1, "operation": 1, "permission_type": 1}


@pytest.mark.parametrize("version", versions_of("create_acls"))
def test_acls_are_created_described_and_deleted(handlers: Handlers, version: int) -> None:
    creations = [acl(), acl(operation=4), acl("payments"), acl("")]
    created = handlers.ask("create_acls", version, creations=creations)
    errors = [result.error_code for result in created.results]
    assert errors == [ErrorCode.none] * 3 + [ErrorCode.invalid_request]
    assert handlers.controllers.commands[-1].principal == "User:admin"
    pattern = {"pattern_type_filter": PatternType.ANY}
    described = handlers.ask("describe_acls", version, **EVERYTHING, **pattern)
    assert described.error_code is ErrorCode.none
    found = {
        (resource.resource_type, resource.resource_name): sorted(entry.operation for entry in resource.acls)
        for resource in described.resources
    }
    assert found == {(2, "orders"): [3, 4], (2, "payments"): [3]}
    filters = [{**EVERYTHING, **pattern, "resource_name_filter": name} for name in ("orders", "missing")]
    deleted = handlers.ask("delete_acls", version, filters=filters)
    assert [len(result.matching_acls) for result in deleted.filter_results] == [2, 0]
    assert [entry.name for entry in handlers.image.access_rules.entries] == ["payments"]


def test_an_acl_can_name_a_network() -> None:
    cluster = MetadataCluster()
    cluster.become_controller()
    cluster.start_brokers(1)
    handlers = Handlers(cluster, authorization=Authorization(True, frozenset({"User:admin"})))
    handlers.client = ADMIN
    assert handlers.ask("create_acls", creations=[acl(host="10.0.0.0/8")]).results[0].error_code is ErrorCode.none
    assert handlers.ask("create_acls", creations=[acl(host="10.0.0.1")]).results[0].error_code is ErrorCode.none


def test_only_those_who_may_alter_the_cluster_change_acls_users_and_quotas(handlers: Handlers) -> None:
    handlers.client = ANN
    refused = ErrorCode.cluster_authorization_failed
    assert handlers.ask("create_acls", creations=[acl()]).results[0].error_code is refused
    assert handlers.ask("delete_acls", filters=[EVERYTHING]).filter_results[0].error_code is refused
    assert handlers.ask("describe_acls", **EVERYTHING).error_code is refused
    assert alter_users(handlers, upsertions=[upsertion("eve")]) == {"eve": refused}
    assert handlers.ask("describe_user_scram_credentials", users=None).error_code is refused
    assert handlers.ask("describe_client_quotas", 1, components=[]).error_code is refused
    assert alter_quota(handlers, {"user": "eve"}, producer_byte_rate=5.0) is refused
    assert not handlers.controllers.commands


def test_a_client_that_may_not_see_the_logs_does_not_make_the_broker_look_at_them(handlers: Handlers) -> None:
    assert handlers.broker.log_dirs is None
    handlers.client = ANN
    refused = handlers.ask("describe_log_dirs", topics=None)
    assert (refused.error_code, refused.results) == (ErrorCode.cluster_authorization_failed, ())


def test_topics_that_are_created_on_first_use_count_towards_the_quota_of_their_user(handlers: Handlers) -> None:
    """`controller_mutation_rate` is kept by the controllers, which must know for whom a broker asks."""
    handlers.ask("metadata", topics=[{"name": "new", "topic_id": None}], allow_auto_topic_creation=True)
    [command] = handlers.controllers.commands
    assert [topic.name for topic in command.create_topics.topics] == ["new"]
    assert (command.principal, command.client_host, command.client_id) == ("User:admin", "127.0.0.1", "test")
    assert command.refuses_excess


def upsertion(name: str, mechanism: int = 1) -> dict[str, Any]:
    return {"name": name, "mechanism": mechanism, "iterations": 4096, "salt": b"salt", "salted_password": b"p" * 32}


def alter_users(handlers: Handlers, **changes: Any) -> dict[str, ErrorCode]:
    response = handlers.ask("alter_user_scram_credentials", 0, **{"deletions": [], "upsertions": [], **changes})
    return {result.user: result.error_code for result in response.results}


def test_users_are_created_described_and_deleted_and_no_password_is_kept(handlers: Handlers) -> None:
    altered = alter_users(handlers, upsertions=[upsertion("ann"), upsertion("bob", mechanism=9)])
    assert altered == {"ann": ErrorCode.none, "bob": ErrorCode.unsupported_sasl_mechanism}
    assert all(b"p" * 32 not in command.SerializeToString() for command in handlers.controllers.commands)
    expected = ScramCredential.of_salted_password("ann", ScramMechanism.SCRAM_SHA_256, b"p" * 32, b"salt", 4096)
    assert list(handlers.image.scram_credentials.values()) == [expected]
    for users in (None, [{"name": "ann"}]):
        described = handlers.ask("describe_user_scram_credentials", users=users)
        [result] = described.results
        assert [(each.mechanism, each.iterations) for each in result.credential_infos] == [(1, 4096)]
    twice = handlers.ask("describe_user_scram_credentials", users=[{"name": name} for name in ("ann", "eve", "ann")])
    assert [(result.user, result.error_code.name) for result in twice.results] == [
        ("ann", "duplicate_resource"),
        ("eve", "resource_not_found"),
    ]
    assert alter_users(handlers, deletions=[{"name": "ann", "mechanism": 1}]) == {"ann": ErrorCode.none}
    assert handlers.ask("describe_user_scram_credentials", users=None).results == ()


def alter_quota(handlers: Handlers, entity: dict[str, str | None], **limits: float | None) -> ErrorCode:
    entry = {
        "entity": [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()],
        "ops": [{"key": key, "value": limit or 0.0, "remove": limit is None} for key, limit in limits.items()],
    }
    [result] = handlers.ask("alter_client_quotas", 1, entries=[entry], validate_only=False).entries
    assert isinstance(result.error_code, ErrorCode)
    return result.error_code


def quotas(handlers: Handlers, *components: tuple[str, int, str | None], strict: bool = False) -> Any:
    wanted = [{"entity_type": kind, "match_type": how, "match": name} for kind, how, name in components]
    response = handlers.ask("describe_client_quotas", 1, components=wanted, strict=strict)
    if response.error_code is not ErrorCode.none:
        return response.error_code
    return [{part.entity_type: part.entity_name for part in entry.entity} for entry in response.entries]


def test_quotas_are_set_found_and_removed(handlers: Handlers) -> None:
    ann: dict[str, str | None] = {"user": "ann"}
    both: dict[str, str | None] = {"client-id": "shop", "user": "ann"}
    default: dict[str, str | None] = {"user": None}
    for entity in (ann, both, default):
        assert alter_quota(handlers, entity, producer_byte_rate=1000.0) is ErrorCode.none
    assert quotas(handlers) == [ann, both, default]
    assert quotas(handlers, ("user", 0, "ann")) == [ann, both]
    assert quotas(handlers, ("user", 0, "ann"), strict=True) == [ann]
    assert quotas(handlers, ("user", 1, None)) == [default]
    assert quotas(handlers, ("client-id", 2, None)) == [both]
    assert quotas(handlers, ("ip", 2, None)) == []
    assert alter_quota(handlers, ann, producer_byte_rate=None) is ErrorCode.none
    assert alter_quota(handlers, {"ip": "localhost"}, connection_creation_rate=5.0) is ErrorCode.invalid_request
    assert quotas(handlers) == [both, default]


@pytest.mark.parametrize(
    ("components", "error"),
    [
        ([("planet", 2, None)], ErrorCode.unsupported_version),
        ([("user", 0, "a"), ("user", 0, "b")], ErrorCode.invalid_request),
        ([("user", 2, None), ("ip", 2, None)], ErrorCode.invalid_request),
        ([("user", 0, None)], ErrorCode.invalid_request),
        ([("user", 1, "a")], ErrorCode.invalid_request),
        ([("user", 7, None)], ErrorCode.invalid_request),
    ],
)
def test_a_filter_for_quotas_that_makes_no_sense_is_refused(
    handlers: Handlers, components: list[tuple[str, int, str | None]], error: ErrorCode
) -> None:
    assert quotas(handlers, *components) is error


@pytest.mark.parametrize("version", (6, 7))
def test_a_client_that_may_not_see_the_settings_of_a_new_topic_is_told_so(handlers: Handlers, version: int) -> None:
    """Java's admin client would otherwise show a topic without settings (KIP-525)."""
    create = 5
    handlers.ask("create_acls", creations=[acl("new", create)])
    handlers.client = ANN
    topics = [{"name": "new", "num_partitions": 1, "replication_factor": 1}]
    request = {"topics": topics, "timeout": timedelta(seconds=10), "validate_only": True}
    [created] = handlers.ask("create_topics", version, **request).topics
    assert created.error_code is ErrorCode.none
    assert created.topic_config_error_code == ErrorCode.topic_authorization_failed
    assert (created.num_partitions, created.replication_factor, created.configs) == (-1, -1, ())
    handlers.client = ADMIN
    [created] = handlers.ask("create_topics", version, **request).topics
    assert (created.topic_config_error_code, created.num_partitions) == (ErrorCode.none, 1)
    assert created.configs


@pytest.mark.parametrize("api", ("alter_configs", "incremental_alter_configs"))
def test_the_settings_of_a_group_need_a_permission_on_the_group(handlers: Handlers, api: str) -> None:
    resources = [{"resource_type": 32, "resource_name": "shop", "configs": []}]
    handlers.client = ANN
    [refused] = handlers.ask(api, resources=resources).responses
    assert refused.error_code is ErrorCode.group_authorization_failed
    handlers.client = ADMIN
    alter_configs, group = 11, 3
    handlers.ask("create_acls", creations=[acl("shop", alter_configs, resource_type=group)])
    handlers.client = ANN
    [answered] = handlers.ask(api, resources=resources).responses
    assert answered.error_code is ErrorCode.none
