"""Which request is served when on a connection that needs a login: the rules of Kafka's server, without a socket."""

import pytest
from klamm.broker.security.login_state import LoginState, LoginStep
from klamm.broker.security.sasl.exchange import Login, LoginError

PRODUCE, METADATA, HANDSHAKE, VERSIONS, AUTHENTICATE = 0, 3, 17, 18, 36
OTHERS = (PRODUCE, METADATA, 99, -1)
ANN = Login("ann")


def new(**lifetimes_ms: int) -> LoginState:
    return LoginState(("PLAIN", "SCRAM"), lifetimes_ms)


def exchanging(state: LoginState | None = None, mechanism: str = "PLAIN", now_ms: int = 0) -> LoginState:
    state = state or new()
    assert state.begin(mechanism, now_ms, is_framed=True)
    return state


def logged_in(login: Login = ANN, now_ms: int = 0, **lifetimes_ms: int) -> LoginState:
    state = exchanging(new(**lifetimes_ms))
    state.finish(login, now_ms)
    return state


def steps(state: LoginState, *api_keys: int, now_ms: int = 0) -> set[LoginStep]:
    return {state.step(key, now_ms) for key in api_keys}


def test_an_unauthenticated_client_may_ask_for_versions_once_and_must_then_log_in() -> None:
    state = new()
    assert steps(state, *OTHERS, AUTHENTICATE) == {LoginStep.CLOSE}
    assert state.step(HANDSHAKE, 0) is LoginStep.BEGIN
    assert state.step(VERSIONS, 0) is LoginStep.SEND_VERSIONS
    assert state.step(VERSIONS, 0) is LoginStep.SEND_VERSIONS  # an answer of an unsupported version does not count
    state.versions_sent()
    assert steps(state, *OTHERS, AUTHENTICATE, VERSIONS) == {LoginStep.CLOSE}
    assert state.step(HANDSHAKE, 0) is LoginStep.BEGIN


def test_during_the_exchange_only_tokens_are_taken() -> None:
    state = exchanging()
    assert state.step(AUTHENTICATE, 0) is LoginStep.TAKE_TOKEN
    assert steps(state, HANDSHAKE, VERSIONS) == {LoginStep.REFUSE}
    assert steps(state, *OTHERS) == {LoginStep.CLOSE}


def test_tokens_are_bare_after_the_oldest_handshake() -> None:
    state = new()
    state.begin("PLAIN", 0, is_framed=False)
    assert state.expects_bare_token
    state.finish(ANN, 0)
    assert not state.expects_bare_token


def test_a_mechanism_that_is_not_enabled_ends_everything() -> None:
    state = new()
    assert not state.begin("plain", 0, is_framed=True)  # names are case-sensitive
    assert steps(state, *OTHERS, HANDSHAKE, VERSIONS, AUTHENTICATE) == {LoginStep.CLOSE}


def test_after_the_login_everything_is_served() -> None:
    assert steps(logged_in(), *OTHERS, HANDSHAKE, VERSIONS, AUTHENTICATE, now_ms=10**12) == {LoginStep.SERVE}


@pytest.mark.parametrize(
    ("proof_ms", "setting_ms", "expected_ms"),
    [(None, 0, 0), (None, 5000, 5000), (3000, 0, 3000), (3000, 5000, 3000), (9000, 5000, 5000), (0, 5000, 1)],
)
def test_the_smaller_of_two_lifetimes_counts(proof_ms: int | None, setting_ms: int, expected_ms: int) -> None:
    state = exchanging(new(PLAIN=setting_ms, SCRAM=1))
    assert state.finish(Login("ann", proof_ms), 100) == expected_ms
    assert state.step(PRODUCE, 99 + expected_ms) is LoginStep.SERVE
    assert state.step(PRODUCE, 100 + expected_ms) is (LoginStep.EXPIRED if expected_ms else LoginStep.SERVE)


def test_a_client_that_has_a_lifetime_can_log_in_again_even_after_its_end() -> None:
    state = logged_in(PLAIN=5000)
    assert state.step(HANDSHAKE, 6000) is LoginStep.BEGIN
    exchanging(state, now_ms=6000)
    assert steps(state, *OTHERS, now_ms=6000) == {LoginStep.CLOSE}  # the old login is over
    state.finish(ANN, 6001)
    assert state.step(PRODUCE, 11_000) is LoginStep.SERVE


def test_logging_in_again_is_possible_once_a_second() -> None:
    state = logged_in(PLAIN=5000)
    exchanging(state, now_ms=10).finish(ANN, 20)
    assert state.step(HANDSHAKE, 1009) is LoginStep.SERVE  # answered with ILLEGAL_SASL_STATE, and the login stays
    assert state.step(HANDSHAKE, 1010) is LoginStep.BEGIN


def test_logging_in_again_changes_neither_the_mechanism_nor_the_user() -> None:
    state = logged_in(PLAIN=5000)
    with pytest.raises(LoginError, match="cannot become"):
        exchanging(state).finish(Login("bob"), 0)
    assert not state.is_logged_in
    assert not logged_in(PLAIN=5000).begin("SCRAM", 0, is_framed=True)


def test_after_a_failure_nothing_is_served() -> None:
    for state in (new(), exchanging(), logged_in()):
        state.fail()
        assert steps(state, *OTHERS, HANDSHAKE, VERSIONS, AUTHENTICATE) == {LoginStep.CLOSE}
