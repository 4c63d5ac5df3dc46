"""SCRAM and PLAIN, with the client of kafka-python on the other side."""

import asyncio
import base64
import hashlib
import hmac
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from kafka.net.sasl.scram import ScramClient
from klamm.broker.security.sasl.credentials import Credentials
from klamm.broker.security.sasl.exchange import Login, LoginError, Response
from klamm.broker.security.sasl.plain import PasswordChecker, PlainExchange
from klamm.broker.security.sasl.scram import ScramExchange
from klamm.client.admin.security import AsyncSecurityAdmin
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import cluster_record, scram_credential_record
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.controller.first_users import read_users
from klamm.controller.format import main as format_main
from klamm.proto.broker_pb2 import AlterUserScramCredentialsResponse
from klamm.proto.identifiers import MetadataOffset

SHA_256, SHA_512 = ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512
PASSWORD = "p=a,s s"


def users(*names: str, mechanism: ScramMechanism = SHA_256) -> Credentials:
    records = [cluster_record("c" * 22, secret=b"s" * 32)]
    records += [
        scram_credential_record(ScramCredential.of_password(name, mechanism, PASSWORD, b"salt")) for name in names
    ]
    image = MetadataImage.empty().replay(records, MetadataOffset(len(records)))
    return Credentials(lambda: image)


def log_in(credentials: Credentials, mechanism: ScramMechanism, user: str, password: str) -> Login | None:
    escaped = user.replace("=", "=3D").replace(",", "=2C")  # kafka-python leaves this to its callers
    client: Any = ScramClient(escaped, password, mechanism.sasl_name)
    exchange = ScramExchange(credentials, mechanism)
    client.process_server_first_message(exchange.take(client.first_message()).token)
    final = exchange.take(client.final_message())
    client.process_server_final_message(final.token)  # checks the server's signature
    return final.login


def fails(test: Callable[[], object], reason: str) -> None:
    with pytest.raises(LoginError, match=reason):
        test()


@pytest.mark.parametrize("mechanism", ScramMechanism)
def test_the_right_password_logs_in_and_no_other(mechanism: ScramMechanism) -> None:
    credentials = users("ann", "b,o=b", mechanism=mechanism)
    for name in ("ann", "b,o=b"):
        assert log_in(credentials, mechanism, name, PASSWORD) == Login(name)
    fails(lambda: log_in(credentials, mechanism, "ann", "wrong"), "wrong password")
    fails(lambda: log_in(credentials, mechanism, "eve", PASSWORD), "no such user")


def first(credentials: Credentials, message: str) -> tuple[ScramExchange, Response]:
    exchange = ScramExchange(credentials, SHA_256, lambda: "server")
    return exchange, exchange.take(message.encode())


def test_a_user_that_does_not_exist_looks_like_one_that_does() -> None:
    def salt(credentials: Credentials, user: str) -> str:
        response = first(credentials, f"n,,n={user},r=abc")[1]
        assert response.login is None
        return response.token.decode()

    once, again = users("ann"), users("bob")
    assert salt(once, "eve") == salt(again, "eve") != salt(once, "eva")
    assert salt(once, "eve").startswith("r=abcserver,s=")
    assert salt(once, "eve").endswith(",i=4096")
    encoded = salt(once, "eve").partition(",s=")[2].partition(",")[0]
    assert 22 <= len(base64.b64decode(encoded)) <= 26  # as those of Kafka's tools


@pytest.mark.hole("CVE-2017-12610")
def test_nobody_logs_in_as_somebody_else() -> None:
    credentials = users("ann", "bob")
    fails(lambda: ScramExchange(credentials, SHA_256).take(b"n,a=bob,n=ann,r=abc"), "somebody else")
    fails(lambda: plain(credentials, f"bob\0ann\0{PASSWORD}"), "somebody else")
    assert first(credentials, "n,a=ann,n=ann,r=abc")[1].token


@pytest.mark.parametrize(
    "message",
    ["", "n,,n=ann", "y,,n=ann,r=abc", "p=tls-unique,,n=ann,r=abc", "n,,n=,r=abc", "n,,n=a=b,r=abc", "\0" * 9],
)
def test_a_first_message_that_is_not_valid_ends_the_exchange(message: str) -> None:
    fails(lambda: ScramExchange(users("ann"), SHA_256).take(message.encode()), "not valid")


def test_a_delegation_token_and_an_endless_message_are_refused() -> None:
    fails(lambda: ScramExchange(users(), SHA_256).take(b"n,,n=ann,r=abc,tokenauth=true"), "delegation")
    fails(lambda: ScramExchange(users(), SHA_256).take(b"n" * 5000), "5000 bytes")
    fails(lambda: ScramExchange(users(), SHA_256).take(b"\xff"), "no text")


@pytest.mark.hole("CVE-2024-56128")
@pytest.mark.parametrize(
    ("final", "reason"),
    [
        ("c=biws,r=abc,p=AAAA", "another nonce"),
        ("c=biws,r=abcserver2,p=AAAA", "another nonce"),
        ("c=eSws,r=abcserver,p=AAAA", "another header"),
        ("c=biws,r=abcserver,p=AAAA", "wrong length"),
        ("c=biws,r=abcserver,p=A", "not valid Base64"),
        ("c=biws,r=abcserver", "not valid"),
        (f"c=biws,r=abcserver,p={base64.b64encode(bytes(32)).decode()}", "wrong password"),
    ],
)
def test_a_last_message_must_belong_to_the_first_and_prove_the_password(final: str, reason: str) -> None:
    exchange = first(users("ann"), "n,,n=ann,r=abc")[0]
    fails(lambda: exchange.take(final.encode()), reason)


@pytest.mark.hole("CVE-2021-38153")
def test_only_a_comparison_in_constant_time_decides(monkeypatch: pytest.MonkeyPatch) -> None:
    """CVE-2021-38153: the time until a refusal told how much of a password was right."""
    credentials = users("ann")
    exchange = first(credentials, "n,,n=ann,r=abc")[0]
    monkeypatch.setattr(hmac, "compare_digest", lambda ours, theirs: True)
    wrong = f"c=biws,r=abcserver,p={base64.b64encode(bytes(32)).decode()}"
    assert exchange.take(wrong.encode()).login == Login("ann")
    assert plain(credentials, "\0ann\0wrong") == Login("ann")


def test_old_versions_of_librdkafka_repeat_their_nonce_and_are_let_in() -> None:
    """They send r=<client><client><server>, and sign that."""
    exchange, response = first(users("ann"), "n,,n=ann,r=abc")
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"salt", 4096)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    last = "c=biws,r=abcabcserver"
    about = f"n=ann,r=abc,{response.token.decode()},{last}".encode()
    signature = hmac.digest(hashlib.sha256(client_key).digest(), about, "sha256")
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(client_key, signature, strict=True))).decode()
    assert exchange.take(f"{last},p={proof}".encode()).login == Login("ann")


def plain(credentials: Credentials, message: str) -> Login | None:
    return asyncio.run(PlainExchange(credentials, PasswordChecker()).take(message.encode())).login


async def test_plain_refuses_a_password_that_is_changed_while_it_is_checked() -> None:
    """Over gRPC, its token would be signed with the new credential, and be good for an hour."""
    credentials = users("ann", mechanism=ScramMechanism.SCRAM_SHA_512)
    changed = scram_credential_record(ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_512, "new", b"salt"))

    class ChangingChecker(PasswordChecker):
        async def is_right(self, credential: ScramCredential, password: str) -> bool:
            credentials._image = lambda: MetadataImage.empty().replay([changed], MetadataOffset(1))
            return await super().is_right(credential, password)

    with pytest.raises(LoginError, match="has just changed"):
        await PlainExchange(credentials, ChangingChecker()).take(f"\0ann\0{PASSWORD}".encode())


@pytest.mark.parametrize("mechanism", ScramMechanism)
def test_plain_checks_the_password_of_the_same_users(mechanism: ScramMechanism) -> None:
    credentials = users("ann", mechanism=mechanism)
    assert plain(credentials, f"\0ann\0{PASSWORD}") == Login("ann")
    assert plain(credentials, f"ann\0ann\0{PASSWORD}") == Login("ann")
    fails(lambda: plain(credentials, "\0ann\0wrong"), "wrong password")
    fails(lambda: plain(credentials, f"\0eve\0{PASSWORD}"), "no such user")


@pytest.mark.parametrize("message", ["", "ann\0secret", "\0ann\0", "\0\0secret", "\0ann\0secret\0more"])
def test_plain_needs_three_parts(message: str) -> None:
    fails(lambda: plain(users("ann"), message), "three parts")


def test_the_salts_of_users_look_like_those_of_users_that_do_not_exist(tmp_path: Path) -> None:
    given: list[Any] = []

    class Admin(AsyncSecurityAdmin):
        async def _call(self, name: str, request: Any, timeout_ms: int | None) -> Any:
            given.append(request.upsertions[0].salt)
            return AlterUserScramCredentialsResponse()

    asyncio.run(Admin().set_password("ann", PASSWORD, "SCRAM-SHA-512"))
    password = tmp_path / "password"
    password.write_text(PASSWORD)
    options = ["--quorum-id", "q", f"--add-scram=SCRAM-SHA-512=[name=ann,password-file={password}]"]
    assert format_main(["new", "--data-folder", str(tmp_path / "data"), *options]) == 0
    given += [each.salt for each in read_users(tmp_path / "data")]
    assert len(given) == 2
    for salt in (*given, users().pretended("eve", SHA_512).salt):
        assert re.fullmatch(rb"[0-9a-z]{20,26}", salt)
