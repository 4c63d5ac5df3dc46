"""Delegation tokens are refused as by a Kafka that has them switched off."""

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.security.identity import ClientIdentity
from klamm.node.security.authorization import Authorization

ANN = ClientIdentity("User:ann", "127.0.0.1")


@pytest.mark.parametrize("verb", ["create", "renew", "expire", "describe"])
def test_the_error_depends_on_the_login(verb: str) -> None:
    api, anonymous, logged_in = f"{verb}_delegation_token", Handlers(cluster_of(1)), Handlers(cluster_of(1))
    logged_in.client = ANN
    for version in versions_of(api):
        assert anonymous.ask(api, version).error_code is ErrorCode.delegation_token_request_not_allowed
        assert logged_in.ask(api, version).error_code is ErrorCode.delegation_token_auth_disabled


@pytest.mark.parametrize(
    ("owner", "renewer_type", "error"),
    [
        ("ann", "User", ErrorCode.delegation_token_auth_disabled),
        ("bob", "User", ErrorCode.delegation_token_authorization_failed),
        ("ann", "Group", ErrorCode.invalid_principal_type),
    ],
)
def test_a_request_for_a_token_is_checked_first(owner: str, renewer_type: str, error: ErrorCode) -> None:
    handlers = Handlers(cluster_of(1), authorization=Authorization(True))
    handlers.client = ANN
    response = handlers.ask(
        "create_delegation_token",
        owner_principal_type="User",
        owner_principal_name=owner,
        renewers=[{"principal_type": renewer_type, "principal_name": "eve"}],
    )
    assert (response.error_code, response.principal_name, response.token_requester_principal_name) == (
        error,
        owner,
        "ann",
    )
