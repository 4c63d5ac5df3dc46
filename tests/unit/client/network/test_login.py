"""Logins of the SDK while a broker hangs, and what it says if they cannot work."""

import asyncio
from typing import Any

import pytest
from klamm.client.network.cluster_client import _advice
from klamm.client.network.login import ClientLogin, LoggedInStub
from klamm.client.security import Security
from klamm.proto.broker_pb2 import LoginResponse
from klamm.proto.errors import RequestTimedOutError

SECURITY = Security(
    security_protocol="SASL_SSL", sasl_mechanism="PLAIN", sasl_plain_username="ann", sasl_plain_password="hidden"
)


class Stub:
    """A broker."""

    def __init__(self, *, hangs: bool) -> None:
        self._hangs = hangs
        self.is_asked = asyncio.Event()

    async def Login(self, _: Any, **__: Any) -> LoginResponse:
        self.is_asked.set()
        if self._hangs:
            await asyncio.Event().wait()
        return LoginResponse(token="token", lifetime_ms=60_000)

    async def DescribeCluster(self, _: Any, **options: Any) -> Any:
        return options["metadata"]


async def test_a_broker_that_hangs_keeps_nobody_from_the_others() -> None:
    login = ClientLogin(SECURITY)
    hanging, healthy = Stub(hangs=True), Stub(hangs=False)
    waiting = asyncio.ensure_future(LoggedInStub(hanging, login).DescribeCluster(None, timeout=60))
    await hanging.is_asked.wait()
    async with asyncio.timeout(20):
        metadata = await LoggedInStub(healthy, login).DescribeCluster(None, timeout=60)
    assert metadata == (("authorization", "Bearer token"),)
    waiting.cancel()


async def test_a_login_takes_no_longer_than_the_call_may() -> None:
    stub = LoggedInStub(Stub(hangs=True), ClientLogin(SECURITY))
    async with asyncio.timeout(20):
        with pytest.raises(RequestTimedOutError, match="login"):
            await stub.DescribeCluster(None, timeout=0.01)


@pytest.mark.parametrize(
    ("said", "has_tls", "advice"),
    [
        ("Socket closed", False, "set security_protocol"),
        ("recvmsg:Connection reset by peer", False, "Apache Kafka"),
        ("SSL_ERROR_SSL: WRONG_VERSION_NUMBER: OK", True, "this port does not use TLS"),
        ("CERTIFICATE_VERIFY_FAILED: unable to get local issuer certificate: OK", True, "set ssl_cafile"),
        ("CERTIFICATE_VERIFY_FAILED: certificate has expired: OK", True, None),
        ("at there:9192: Connection refused", False, None),
        ("at there:9999: Connection refused", False, "9192"),
        ("at localhost:9092: Connection refused", False, "klamm up"),
        ("at 127.0.0.1:9192: Connection refused", False, "klamm up"),
    ],
)
def test_a_client_that_does_not_agree_about_tls_hears_what_to_set(said: str, has_tls: bool, advice: str | None) -> None:
    given = _advice(f"no broker responds: {said}", has_tls=has_tls)
    assert not given if advice is None else advice in given


async def test_no_broker_waits_for_the_identity_provider() -> None:
    events: list[str] = []

    class RecordingStub(Stub):
        async def Login(self, request: Any, **options: Any) -> LoginResponse:
            events.append("call")
            return await super().Login(request, **options)

    class Provider:
        def token(self) -> str:
            events.append("token")
            return "a.b.c"

    security = Security(
        security_protocol="SASL_SSL", sasl_mechanism="OAUTHBEARER", sasl_oauth_token_provider=Provider()
    )
    await LoggedInStub(RecordingStub(hangs=False), ClientLogin(security)).DescribeCluster(None, timeout=60)
    assert events == ["token", "call"]
