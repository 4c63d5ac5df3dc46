"""When a broker is dead: every move of the state machine, and the moment of death after a script of events."""

from collections.abc import Sequence

import pytest
from klamm.controller.liveness import LAG_FORGIVEN_MS_MAX, Event, Liveness, State

TIMEOUT_MS = 2_000
GRACE_MS = 250

HEARTBEAT = Event.HEARTBEAT
STALL = Event.STALL_REPORT
BROKE = Event.STREAM_BROKE
ACCEPTED = Event.PROBE_ACCEPTED
ENDED = Event.PROBE_ENDED
REFUSED = Event.PROBE_REFUSED

type Script = Sequence[tuple[int, Event]]
"""Events with their times. The session begins at 0."""

EVENTS_TO_REACH = {
    State.UNHEARD: [],
    State.UNHEARD_PORT_CLOSED: [REFUSED],
    State.CONNECTED: [HEARTBEAT],
    State.STREAM_BROKEN: [HEARTBEAT, BROKE],
    State.PORT_OPEN: [HEARTBEAT, BROKE, ACCEPTED],
    State.PORT_CLOSED: [HEARTBEAT, BROKE, REFUSED],
}


def after(script: Script) -> Liveness:
    liveness = Liveness(0, crash_grace_ms=GRACE_MS)
    for at_ms, event in script:
        liveness.observe(event, at_ms)
    return liveness


def in_state(state: State) -> Liveness:
    liveness = after([(0, event) for event in EVENTS_TO_REACH[state]])
    assert liveness.state is state
    return liveness


def dies_at_ms(liveness: Liveness, from_ms: int, *, timeout_ms: int = TIMEOUT_MS, is_stopping: bool = False) -> int:
    """Returns the first moment, from `from_ms` on, at which the broker is dead if nothing else happens."""
    return next(
        now_ms
        for now_ms in range(from_ms, from_ms + timeout_ms + 1)
        if liveness.why_dead(now_ms, session_timeout_ms=timeout_ms, is_stopping=is_stopping) is not None
    )


@pytest.mark.rules("33", "52")
@pytest.mark.parametrize(
    ("state", "moves"),
    [
        (State.UNHEARD, {HEARTBEAT: State.CONNECTED, REFUSED: State.UNHEARD_PORT_CLOSED}),
        (State.UNHEARD_PORT_CLOSED, {HEARTBEAT: State.CONNECTED, STALL: State.UNHEARD}),
        (State.CONNECTED, {BROKE: State.STREAM_BROKEN}),
        (State.STREAM_BROKEN, {HEARTBEAT: State.CONNECTED, ACCEPTED: State.PORT_OPEN, REFUSED: State.PORT_CLOSED}),
        (State.PORT_OPEN, {HEARTBEAT: State.CONNECTED, ENDED: State.STREAM_BROKEN, REFUSED: State.PORT_CLOSED}),
        (State.PORT_CLOSED, {HEARTBEAT: State.CONNECTED}),
    ],
)
def test_only_these_events_change_the_state(state: State, moves: dict[Event, State]) -> None:
    for event in Event:
        liveness = in_state(state)
        liveness.observe(event, 0)
        assert liveness.state is moves.get(event, state), event


DEATHS: dict[str, tuple[Script, int]] = {
    "never heard": ([], TIMEOUT_MS),
    "machine vanishes": ([(100, HEARTBEAT), (600, HEARTBEAT)], 600 + TIMEOUT_MS),
    "crash": ([(100, HEARTBEAT), (300, BROKE), (301, REFUSED)], 301),
    "slow crash": ([(100, HEARTBEAT), (300, BROKE), (301, ACCEPTED), (305, ENDED), (315, REFUSED)], 315),
    "crash behind a proxy": ([(100, HEARTBEAT), (300, BROKE), (301, ACCEPTED), (305, ENDED)], 300 + GRACE_MS),
    "probe gets no answer": ([(100, HEARTBEAT), (300, BROKE)], 300 + GRACE_MS),
    "second break does not restart the grace": ([(100, HEARTBEAT), (300, BROKE), (400, BROKE)], 300 + GRACE_MS),
    "grace does not extend the session": ([(0, HEARTBEAT), (TIMEOUT_MS - 1, BROKE)], TIMEOUT_MS),
    "probe is accepted too late": ([(100, HEARTBEAT), (300, BROKE), (300 + GRACE_MS, ACCEPTED)], 300 + GRACE_MS),
    "crash after a lost connection": ([(100, HEARTBEAT), (300, BROKE), (301, ACCEPTED), (900, ENDED)], 900),
    "died with the previous controller": ([(1, REFUSED)], GRACE_MS),
    "stall report does not replace the stream": ([(100, HEARTBEAT), (300, BROKE), (500, STALL)], 300 + GRACE_MS),
}
REPRIEVES: dict[str, tuple[Script, int]] = {
    "only the connection is lost": ([(100, HEARTBEAT), (300, BROKE), (299 + GRACE_MS, ACCEPTED)], 100 + TIMEOUT_MS),
    "reconnects": ([(100, HEARTBEAT), (300, BROKE), (400, HEARTBEAT)], 400 + TIMEOUT_MS),
    "second break has its own grace": ([(0, HEARTBEAT), (1, BROKE), (2, HEARTBEAT), (900, BROKE)], 900 + GRACE_MS),
    "firewall refuses the probe of a connected broker": ([(100, HEARTBEAT), (200, REFUSED)], 100 + TIMEOUT_MS),
    "firewall refuses the probe of a stalled broker": ([(1, REFUSED), (200, STALL)], 200 + TIMEOUT_MS),
    "event loop is blocked": ([(100, HEARTBEAT), (900, STALL), (2_500, STALL)], 2_500 + TIMEOUT_MS),
}


@pytest.mark.rules("33")
@pytest.mark.parametrize(("script", "expected_ms"), DEATHS.values(), ids=DEATHS)
def test_a_failed_broker_is_dead_as_soon_as_the_evidence_allows(script: Script, expected_ms: int) -> None:
    last_event_ms = script[-1][0] if script else 0
    assert dies_at_ms(after(script), last_event_ms) == expected_ms


@pytest.mark.rules("52")
@pytest.mark.parametrize(("script", "expected_ms"), REPRIEVES.values(), ids=REPRIEVES)
def test_a_broker_that_shows_signs_of_life_gets_more_time(script: Script, expected_ms: int) -> None:
    assert dies_at_ms(after(script), script[-1][0]) == expected_ms


@pytest.mark.rules("33")
@pytest.mark.parametrize("state", State)
def test_a_heartbeat_revives_a_dead_broker_for_a_full_timeout(state: State) -> None:
    liveness = in_state(state)
    assert dies_at_ms(liveness, 10_000) == 10_000
    liveness.observe(HEARTBEAT, 10_000)
    assert dies_at_ms(liveness, 10_000) == 10_000 + TIMEOUT_MS


@pytest.mark.rules("26")
@pytest.mark.parametrize(("state", "expected_ms"), [(State.CONNECTED, TIMEOUT_MS), (State.STREAM_BROKEN, 0)])
def test_a_stopping_broker_keeps_its_session_but_gets_no_grace(state: State, expected_ms: int) -> None:
    assert dies_at_ms(in_state(state), 0, is_stopping=True) == expected_ms


@pytest.mark.parametrize(
    ("state", "expected_ms"),
    [
        (State.UNHEARD, 7_000),
        (State.UNHEARD_PORT_CLOSED, GRACE_MS),
        (State.CONNECTED, 7_000),
        (State.STREAM_BROKEN, GRACE_MS),
        (State.PORT_OPEN, 7_000),
        (State.PORT_CLOSED, 0),
    ],
)
def test_a_longer_timeout_does_not_delay_the_detection_of_a_crash(state: State, expected_ms: int) -> None:
    assert dies_at_ms(in_state(state), 0, timeout_ms=7_000) == expected_ms


def stall_controller(liveness: Liveness, from_ms: int, stalls_ms: Sequence[int]) -> int:
    """Stalls the controller several times in a row, and returns the time at the end."""
    now_ms = from_ms
    for stall_ms in stalls_ms:
        now_ms += stall_ms
        liveness.forgive_controller_stall(stall_ms, now_ms, session_timeout_ms=TIMEOUT_MS)
    return now_ms


@pytest.mark.rules("33")
@pytest.mark.parametrize(
    ("stalls_ms", "forgiven_ms"),
    [
        ([60_000], 60_000),
        ([TIMEOUT_MS // 2] * 6, 6_000),
        ([TIMEOUT_MS // 2 - 1] * 6, LAG_FORGIVEN_MS_MAX),
        ([500] * 11 + [3_000], LAG_FORGIVEN_MS_MAX + 3_000),
    ],
)
def test_long_stalls_of_the_controller_are_forgiven_in_full_and_short_ones_up_to_a_limit(
    stalls_ms: list[int], forgiven_ms: int
) -> None:
    liveness = in_state(State.CONNECTED)
    now_ms = stall_controller(liveness, 0, stalls_ms)
    assert dies_at_ms(liveness, now_ms) == forgiven_ms + TIMEOUT_MS


@pytest.mark.parametrize(("event", "silent_ms"), [(HEARTBEAT, 0), (STALL, 500)])
def test_only_a_heartbeat_renews_the_limit_for_short_stalls(event: Event, silent_ms: int) -> None:
    liveness = in_state(State.CONNECTED)
    now_ms = stall_controller(liveness, 0, [500] * (LAG_FORGIVEN_MS_MAX // 500))
    liveness.observe(event, now_ms)
    now_ms = stall_controller(liveness, now_ms, [500])
    assert liveness.silent_ms(now_ms) == silent_ms


def test_a_heartbeat_that_is_read_right_after_a_stall_gets_no_more_than_a_full_timeout() -> None:
    liveness = after([(3_000, HEARTBEAT)])
    stall_controller(liveness, 0, [3_000])
    assert dies_at_ms(liveness, 3_000) == 3_000 + TIMEOUT_MS
