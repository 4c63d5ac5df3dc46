"""SaslHandshake and SaslAuthenticate: what is written by hand is what kio writes, in every version."""

from datetime import timedelta
from typing import Any

import pytest
from harness.kafka_handlers import in_version, over_the_wire, versions_of
from hypothesis import given
from hypothesis import strategies as st
from klamm.broker.kafka.handlers import sasl_authenticate, sasl_handshake
from klamm.broker.kafka.messages import response_class
from klamm.proto.errors import ErrorCode

TEXTS = st.text(st.characters(exclude_categories=("Cs",)), max_size=200)
ERRORS = st.sampled_from(ErrorCode)


def response(name: str, version: int, **values: Any) -> Any:
    return in_version(response_class(name, version), **values)


@pytest.mark.parametrize("version", versions_of("sasl_handshake"))
@given(error=ERRORS, mechanisms=st.lists(TEXTS, max_size=5).map(tuple))
def test_handshakes(version: int, error: ErrorCode, mechanisms: tuple[str, ...]) -> None:
    wanted = response("sasl_handshake", version, error_code=error, mechanisms=mechanisms)
    assert over_the_wire(sasl_handshake.encode_response(error, mechanisms), type(wanted)) == over_the_wire(wanted)


@pytest.mark.parametrize("version", versions_of("sasl_authenticate"))
@given(
    error=ERRORS,
    message=st.none() | TEXTS,
    token=st.binary(max_size=300),
    lifetime_ms=st.integers(0, 2**31 - 1),
)
def test_tokens(version: int, error: ErrorCode, message: str | None, token: bytes, lifetime_ms: int) -> None:
    wanted = response(
        "sasl_authenticate",
        version,
        error_code=error,
        error_message=message,
        auth_bytes=token,
        session_lifetime=timedelta(milliseconds=lifetime_ms),
    )
    encoded = sasl_authenticate.encode_response(version, error, message, token, lifetime_ms)
    assert over_the_wire(encoded, type(wanted)) == over_the_wire(wanted)
