"""Tokens for calls over gRPC: what strangers learn from those that they make up."""

import base64
import hmac
import struct
from dataclasses import replace

import pytest
from klamm.broker.security.login_token import LoginTokens
from klamm.broker.security.sasl.exchange import LoginError
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import cluster_record, scram_credential_record
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.proto.identifiers import MetadataOffset

ANN = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_256, "secret", b"salt")


def test_a_forged_token_does_not_tell_whether_its_user_exists() -> None:
    records = [cluster_record("c" * 22, secret=b"s" * 32), scram_credential_record(ANN)]
    image = MetadataImage.empty().replay(records, MetadataOffset(len(records)))
    tokens = LoginTokens(lambda: image)
    real = base64.urlsafe_b64decode(tokens.issue("ann", 1000))
    assert tokens.check(base64.urlsafe_b64encode(real).decode(), 999).user == "ann"
    messages = set()
    for user in (b"ann", b"eve"):
        forged = bytes(32) + real[32:].removesuffix(b"ann") + user
        with pytest.raises(LoginError) as refused:
            tokens.check(base64.urlsafe_b64encode(forged).decode(), 999)
        messages.add(str(refused.value))
    assert len(messages) == 1


def test_a_token_of_a_provider_is_good_only_where_the_provider_is_accepted() -> None:
    image = MetadataImage.empty().replay([cluster_record("c" * 22, secret=b"s" * 32)], MetadataOffset(1))
    accepting, refusing = LoginTokens(lambda: image, has_provider=True), LoginTokens(lambda: image)
    token = accepting.issue("ann", 1000, of_provider=True)
    assert accepting.check(token, 999).user == "ann"
    for tokens, now_ms in ((refusing, 999), (accepting, 1000)):
        with pytest.raises(LoginError):
            tokens.check(token, now_ms)


def test_without_a_secret_of_the_cluster_nobody_can_sign_a_token() -> None:
    """A cluster has none before its first SCRAM user. Strangers know the empty one, too."""
    tokens = LoginTokens(MetadataImage.empty, has_provider=True)
    with pytest.raises(LoginError):
        tokens.issue("admin", 1000, of_provider=True)
    text = struct.pack(">Bq", 2, 1000) + b"admin"
    key = hmac.digest(b"", b"login token\0identity provider", "sha256")
    forged = base64.urlsafe_b64encode(hmac.digest(key, text, "sha256") + text).decode()
    with pytest.raises(LoginError):
        tokens.check(forged, 999)


@pytest.mark.parametrize("changed", ScramMechanism)
def test_a_token_ends_with_any_password_of_its_user(changed: ScramMechanism) -> None:
    def image(**passwords: str) -> MetadataImage:
        users = [
            ScramCredential.of_password("ann", each, passwords.get(each.name, "secret"), b"salt")
            for each in ScramMechanism
        ]
        records = [cluster_record("c" * 22, secret=b"s" * 32), *map(scram_credential_record, users)]
        return MetadataImage.empty().replay(records, MetadataOffset(len(records)))

    now = image()
    tokens = LoginTokens(lambda: now)
    token = tokens.issue("ann", 1000)
    assert tokens.check(token, 999).user == "ann"
    now = image(**{changed.name: "another"})
    with pytest.raises(LoginError, match="before the password has changed"):
        tokens.check(token, 999)


def test_the_token_of_a_user_in_jaas_ends_with_the_password() -> None:
    image = MetadataImage.empty().replay([cluster_record("c" * 22, secret=b"s" * 32)], MetadataOffset(1))
    tokens = LoginTokens(lambda: image, jaas_users={"cy": "old"})
    token = tokens.issue("cy", 1000)
    assert tokens.check(token, 999).user == "cy"
    for users in ({"cy": "new"}, {}):
        with pytest.raises(LoginError):
            LoginTokens(lambda: image, jaas_users=users).check(token, 999)


def tokens_of(cluster_id: str) -> LoginTokens:
    image = replace(MetadataImage.empty(), cluster_id=cluster_id, secret=b"s" * 32)
    return LoginTokens(lambda: image, has_provider=True)


@pytest.mark.hole("49-token-of-other-cluster")
def test_a_token_is_refused_by_another_cluster_with_the_same_secret() -> None:
    token = tokens_of("a" * 22).issue("ann", 1000, of_provider=True)
    assert tokens_of("a" * 22).check(token, 999).user == "ann"
    with pytest.raises(LoginError):
        tokens_of("b" * 22).check(token, 999)


def test_a_token_that_is_signed_without_the_cluster_and_the_listener_is_refused() -> None:
    text = struct.pack(">Bq", 2, 1000) + b"ann"
    key = hmac.digest(b"s" * 32, b"login token\0identity provider", "sha256")
    token = base64.urlsafe_b64encode(hmac.digest(key, text, "sha256") + text).decode()
    with pytest.raises(LoginError):
        tokens_of("a" * 22).check(token, 999)


@pytest.mark.hole("49-token-lifetime")
def test_a_token_that_lasts_longer_than_a_login_is_refused() -> None:
    tokens = tokens_of("a" * 22)
    assert tokens.check(tokens.issue("ann", 70 * 60_000, of_provider=True), 0).user == "ann"
    with pytest.raises(LoginError, match="lasts longer"):
        tokens.check(tokens.issue("ann", 71 * 60_000, of_provider=True), 0)
