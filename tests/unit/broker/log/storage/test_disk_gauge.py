"""Who may still write to a disk that fills up, and from when on again."""

import pytest
from klamm.broker.log.errors import DiskFullError
from klamm.broker.log.storage.disk_gauge import RESERVE_BYTES_MAX, DiskGauge
from klamm.node.process.file_system import DiskSpace
from klamm.proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL, DISK_OK, DISK_UNKNOWN

TOTAL = 1_000_000
RESERVE = 80_000


def gauge_at(*free_bytes: int, reserved_bytes: int | None = RESERVE) -> DiskGauge:
    """A gauge that has seen this much free space, one after the other."""
    gauge = DiskGauge(reserved_bytes)
    for free in free_bytes:
        gauge.measured(DiskSpace(TOTAL, free), 0)
    return gauge


def refuses(gauge: DiskGauge, size: int = 0, *, own: bool = False, copy: bool = False) -> bool:
    """What a leader or a follower does before it appends."""
    try:
        gauge.admit(size, is_copy=copy, is_own_state=own)
    except DiskFullError:
        return True
    return False


@pytest.mark.parametrize(
    ("free", "state", "clients", "copies"),
    [
        (500_000, DISK_OK, False, False),
        (100_000, DISK_OK, False, False),
        (99_999, DISK_NEARLY_FULL, False, False),
        (RESERVE + 1, DISK_NEARLY_FULL, False, False),
        (RESERVE - 1, DISK_FULL, True, False),
        (RESERVE // 2 - 1, DISK_FULL, True, True),
        (0, DISK_FULL, True, True),
    ],
)
def test_clients_stop_at_the_reserve_and_followers_at_half_of_it(
    free: int, state: int, clients: bool, copies: bool
) -> None:
    gauge = gauge_at(free)
    assert (gauge.state, refuses(gauge), refuses(gauge, copy=True)) == (state, clients, copies)
    assert not refuses(gauge, own=True), "coordinators may use the reserve to its end"


def test_what_is_appended_between_two_measurements_counts() -> None:
    """Also what a follower copies, whose broker leads other partitions."""
    gauge = gauge_at(RESERVE + 1_000)
    gauge.note_written(600)
    assert not refuses(gauge, 400)
    assert refuses(gauge, 401)
    assert gauge.is_full and refuses(gauge)
    assert not refuses(gauge, RESERVE // 2 + 400, copy=True)
    assert refuses(gauge, RESERVE // 2 + 401, copy=True)
    assert gauge.refuses_copies and refuses(gauge, copy=True)
    assert not refuses(gauge, own=True) and not refuses(gauge, own=True, copy=True)


@pytest.mark.parametrize(("free", "is_full"), [(RESERVE, True), (RESERVE * 5 // 4, False)])
def test_a_full_disk_counts_as_full_until_there_is_clearly_more_space(free: int, is_full: bool) -> None:
    gauge = gauge_at(RESERVE // 4, free)
    assert (gauge.is_full, gauge.refuses_copies, refuses(gauge)) == (is_full, is_full, is_full)


def test_after_a_failed_write_nothing_is_written_for_a_while_though_the_system_reports_space() -> None:
    """A quota, for example: the system reports the space of the whole disk."""
    gauge = gauge_at(500_000)
    gauge.ran_out(1_000)
    held = []
    for now_ms in (1_000, 1_999, 2_000):
        gauge.measured(DiskSpace(TOTAL, 500_000), now_ms)
        held.append((refuses(gauge), refuses(gauge, own=True), gauge.refuses_copies))
    assert held == [(True, True, True), (True, True, True), (False, False, False)]
    gauge.ran_out(2_001)  # it is tried more and more rarely
    gauge.measured(DiskSpace(TOTAL, 500_000), 4_000)
    assert gauge.is_exhausted
    gauge.measured(DiskSpace(TOTAL, 500_000), 4_001)
    assert not gauge.is_exhausted


def test_a_disk_without_any_space_takes_nothing_until_there_is_some() -> None:
    gauge = gauge_at(0)
    gauge.ran_out(0)
    gauge.measured(DiskSpace(TOTAL, RESERVE // 8 - 1), 60_000)
    assert refuses(gauge, own=True)
    gauge.measured(DiskSpace(TOTAL, RESERVE // 8), 60_001)
    assert not refuses(gauge, own=True)
    assert refuses(gauge)


def test_the_default_reserve_is_a_twentieth_of_the_disk_up_to_a_limit() -> None:
    assert gauge_at(1, reserved_bytes=None).reserve_bytes == TOTAL // 20
    gauge = DiskGauge()
    gauge.measured(DiskSpace(1 << 50, 1 << 49), 0)
    assert gauge.reserve_bytes == RESERVE_BYTES_MAX


def test_a_disk_without_a_known_size_is_full_only_after_a_failed_write() -> None:
    gauge = DiskGauge()
    gauge.measured(None, 0)
    assert (gauge.state, refuses(gauge, 1 << 40), gauge.report(1)) == (DISK_UNKNOWN, False, None)
    gauge.ran_out(0)
    assert refuses(gauge)


def test_the_controllers_learn_which_broker_cannot_take_over() -> None:
    reports = [gauge_at(free).report(3) for free in (2 * RESERVE, 2 * RESERVE - 1)]
    assert [report is not None and report.crowded for report in reports] == [False, True]


def test_the_error_says_how_much_space_there_is() -> None:
    error = gauge_at(40_000).refusal()
    assert str(error) == "the broker's disk is full: 0.0 of 1.0 MB are free, and 0.1 MB are reserved"
    assert error.error_code.retriable
