"""OAUTHBEARER: whose tokens are accepted, and how many questions strangers can make a broker ask."""

import asyncio
import base64
import hmac
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
from harness.identity_provider import AUDIENCE, ISSUER, IdentityProvider, encoded
from klamm.broker.monitoring.token_keys import check_token_keys
from klamm.broker.security.sasl import key_set
from klamm.broker.security.sasl.exchange import Login, LoginError
from klamm.broker.security.sasl.key_set import KeySet
from klamm.broker.security.sasl.oauth_bearer import OAuthBearerExchange
from klamm.broker.security.sasl.web_token import ALGORITHMS, ClaimRules

RULES = ClaimRules(ISSUER, (AUDIENCE,))
PROVIDER = IdentityProvider()


def keys_of(provider: IdentityProvider) -> KeySet:
    return KeySet("https://login.example.org/keys", 3600, lambda _: provider.key_set)


async def log_in(token: str, keys: KeySet | None = None, rules: ClaimRules = RULES, user: str = "") -> Login | None:
    """:raises LoginError: the token is refused, after the client has confirmed that it understands"""
    exchange = OAuthBearerExchange(keys or keys_of(PROVIDER), rules)
    name = f"a={user}" if user else ""
    response = await exchange.take(f"n,{name},\x01auth=Bearer {token}\x01trace=7\x01\x01".encode())
    if response.login is None:
        assert json.loads(response.token) == {"status": "invalid_token"}
        await exchange.take(b"\x01")
    return response.login


def refused(reason: str, token: str, **options: Any) -> None:
    with pytest.raises(LoginError, match=reason):
        asyncio.run(log_in(token, **options))


@pytest.mark.job("slow")
@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_a_signed_token_logs_its_user_in_until_it_expires(algorithm: str) -> None:
    provider = IdentityProvider(algorithm)
    login = asyncio.run(log_in(provider.token(), keys_of(provider), user="ann"))
    assert login is not None and login.user == "ann"
    assert login.lifetime_ms is not None and 3_500_000 < login.lifetime_ms <= 3_600_000
    refused("not signed by a key of the issuer", IdentityProvider(algorithm).token(), keys=keys_of(provider))


@pytest.mark.parametrize(
    ("claims", "reason"),
    [
        ({"exp": 1}, "has expired"),
        ({"exp": None}, "no valid time in exp"),
        ({"exp": "soon"}, "no valid time in exp"),
        ({"iat": None}, "no valid time in iat"),
        ({"iat": 2**40}, "not valid yet"),
        ({"nbf": 2**40}, "not valid yet"),
        ({"iss": "https://other.example"}, "another issuer"),
        ({"aud": "orders"}, "another audience"),
        ({"aud": None}, "another audience"),
        ({"sub": " "}, "names no user"),
        ({"sub": 7}, "names no user"),
    ],
)
def test_each_claim_counts(claims: dict[str, Any], reason: str) -> None:
    refused(reason, PROVIDER.token(**claims))


def test_a_token_without_a_private_key_behind_it_is_refused() -> None:
    head, body, _ = PROVIDER.token().split(".")
    public = PROVIDER.key_set
    for algorithm in ("none", "None", "HS256", None, ["RS256"]):
        header = encoded(json.dumps({"alg": algorithm, "kid": PROVIDER.key_id}).encode())
        forged = encoded(hmac.digest(public, f"{header}.{body}".encode(), "sha256"))
        refused("which is not accepted", f"{header}.{body}.{forged}")
        refused("which is not accepted", f"{header}.{body}.")
    refused("not signed by a key of the issuer", f"{head}.{body}.AAAA")
    refused("not a signed JSON web token", body)
    refused("which is not accepted", PROVIDER.token(header={"crit": ["exp"]}))


def with_changed_key(provider: IdentityProvider, **members: Any) -> KeySet:
    (key,) = json.loads(provider.key_set)["keys"]
    return KeySet("https://x", 3600, lambda _: json.dumps({"keys": [key | members]}).encode())


@pytest.mark.parametrize(
    ("algorithm", "members"),
    [
        ("RS256", {"use": "enc"}),
        ("RS256", {"alg": "PS256"}),
        ("RS256", {"kty": "oct", "k": "AAAA"}),
        ("RS256", {"n": 5}),
        ("RS256", {"n": ""}),
        ("RS256", {"e": "AA"}),
        ("PS256", {"n": "_w", "e": "Aw"}),
        ("ES256", {"kty": "RSA"}),
        ("ES256", {"crv": "P-384"}),
        ("ES256", {"x": None}),
        ("ES256", {"x": "AQ"}),
        ("ES256", {"x": "_" * 100}),
    ],
    ids=str,
)
def test_a_key_that_is_invalid_or_for_another_purpose_accepts_nobody(algorithm: str, members: dict[str, Any]) -> None:
    provider = IdentityProvider(algorithm) if algorithm != PROVIDER.algorithm else PROVIDER
    refused("not signed by a key", provider.token(), keys=with_changed_key(provider, **members))


def test_the_curve_of_a_key_must_be_that_of_the_algorithm() -> None:
    provider = IdentityProvider("ES384")
    keys = with_changed_key(provider)
    provider.algorithm = "ES256"
    refused("not signed by a key", provider.token(), keys=keys)


@pytest.mark.parametrize("size", [65, 67])
def test_a_coordinate_may_have_fewer_or_more_leading_zeros_than_rfc_7518_asks_for(size: int) -> None:
    number = 2**520
    while number >= 2**520:  # every second key of P-521 has a coordinate that fits into 65 bytes
        provider = IdentityProvider("ES512")
        number = int.from_bytes(base64.urlsafe_b64decode(json.loads(provider.key_set)["keys"][0]["x"] + "=="))
    assert asyncio.run(log_in(provider.token(), with_changed_key(provider, x=encoded(number.to_bytes(size)))))


@pytest.mark.job("slow")
def test_a_broker_starts_without_the_packages_that_check_signatures() -> None:
    program = "import sys, klamm.broker.server; assert not {'jwt', 'cryptography'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_nobody_is_taken_for_somebody_else() -> None:
    refused("somebody else", PROVIDER.token(), user="bob")


class Server:
    """Counts how often the keys are read."""

    def __init__(self) -> None:
        self.provider = PROVIDER
        self.reads = 0
        self.is_down = False
        self.now_s = 0.0
        self.is_asked = threading.Event()
        self.hangs_until: threading.Event | None = None

    def read(self, _: str) -> bytes:
        self.reads += 1
        self.is_asked.set()
        if self.hangs_until is not None:
            self.hangs_until.wait(60)
        if self.is_down:
            raise OSError("down")
        return self.provider.key_set


async def run(test: Callable[[Server, KeySet], Any]) -> None:
    server = Server()
    await test(server, KeySet("https://login.example.org/keys", 3600, server.read, lambda: server.now_s))


async def test_a_new_key_is_found_and_invented_ones_cause_few_questions() -> None:
    async def test(server: Server, keys: KeySet) -> None:
        await log_in(PROVIDER.token(), keys)
        new = server.provider = IdentityProvider(key_id="key-2")
        for number in range(20):
            with pytest.raises(LoginError):
                await log_in(PROVIDER.token(header={"kid": f"invented-{number}"}), keys)
        assert server.reads == 1
        server.now_s = 60
        await log_in(new.token(), keys)
        assert server.reads == 2

    await run(test)


async def test_known_keys_stay_while_the_server_is_down() -> None:
    async def test(server: Server, keys: KeySet) -> None:
        server.is_down = True
        with pytest.raises(LoginError):
            await log_in(PROVIDER.token(), keys)
        server.is_down, server.now_s = False, 5
        await log_in(PROVIDER.token(), keys)
        server.is_down, server.now_s = True, 9000
        await log_in(PROVIDER.token(), keys)
        assert server.reads == 3

    await run(test)


async def test_known_keys_serve_while_the_server_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_set, "_WAIT_SECONDS", 0.01)
    goes_on = threading.Event()

    async def test(server: Server, keys: KeySet) -> None:
        await log_in(PROVIDER.token(), keys)
        server.now_s = 9000
        server.hangs_until = goes_on
        try:
            async with asyncio.timeout(20):
                for _ in range(3):
                    assert await log_in(PROVIDER.token(), keys) is not None
            assert server.reads == 2
        finally:
            goes_on.set()

    await run(test)


async def test_an_unauthenticated_client_that_disconnects_does_not_keep_new_keys_from_others() -> None:
    async def test(server: Server, keys: KeySet) -> None:
        server.hangs_until = threading.Event()
        unauthenticated = asyncio.ensure_future(log_in(PROVIDER.token(header={"kid": "invented"}), keys))
        assert await asyncio.to_thread(server.is_asked.wait, 20)
        unauthenticated.cancel()
        await asyncio.wait({unauthenticated})
        server.hangs_until.set()
        assert await log_in(PROVIDER.token(), keys) is not None

    await run(test)


@pytest.mark.parametrize("response", [b"", b"[]", b'{"keys": 5}', b'{"keys": [5, {}]}', b"[" * 100_000])
def test_a_strange_answer_of_the_server_accepts_nobody(response: bytes) -> None:
    refused("not signed by a key|cannot be read", PROVIDER.token(), keys=KeySet("https://x", 3600, lambda _: response))


def test_a_token_that_is_only_taken_because_clocks_differ_gives_a_login_that_can_be_used() -> None:
    provider = IdentityProvider("ES256")
    login = asyncio.run(log_in(provider.token(exp=int(time.time()) - 1), keys_of(provider)))
    assert login is not None and login.lifetime_ms == 2_000


def test_the_token_need_not_be_the_first_pair() -> None:
    def login(pairs: str) -> Login | None:
        exchange = OAuthBearerExchange(keys_of(PROVIDER), RULES)
        return asyncio.run(exchange.take(f"n,,\x01{pairs}\x01".encode())).login

    auth = f"auth=Bearer {PROVIDER.token()}\x01"
    assert login(f"host=kafka\x01port=9092\x01{auth}") is not None
    assert login(auth + auth) is None


async def test_a_broker_without_keys_reports_it_until_it_has_some() -> None:
    async def test(server: Server, keys: KeySet) -> None:
        server.is_down = True
        (finding,) = await check_token_keys([keys, keys_of(PROVIDER)])
        assert "https://login.example.org/keys (down)" in finding.message
        server.is_down = False
        server.now_s = 5
        assert await check_token_keys([keys]) == []
        server.is_down = True
        server.now_s = 9000
        assert await check_token_keys([keys]) == []
        assert server.reads == 2

    await run(test)


def test_the_report_has_no_secret_of_the_address() -> None:
    keys = KeySet("https://ann:sesame@login.example.org/keys?key=sesame", 3600, lambda _: b'{"keys": []}')
    assert asyncio.run(keys.why_empty()) == "https://login.example.org/keys (it lists no keys)"
