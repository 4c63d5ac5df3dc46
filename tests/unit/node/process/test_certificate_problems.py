"""What a node reports about its certificates."""

from pathlib import Path

import pytest
from harness.fake_clock import FakeClock
from klamm.node.problems import Problems
from klamm.node.process.certificate_problems import check_certificates
from klamm.proto.problems import is_fault
from klamm.proto.problems_pb2 import ProblemKind
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, Expiry, TlsFiles

NOW_S = 1_800_000_000.0
DAY_S = 86_400


@pytest.mark.parametrize("is_authority", [False, True])
@pytest.mark.parametrize(
    ("days", "kinds"), [(15, []), (13, [ProblemKind.CERTIFICATE_EXPIRES]), (0, [ProblemKind.CERTIFICATE_EXPIRED])]
)
def test_the_end_of_a_certificate_is_reported_until_it_is_renewed(
    days: int, kinds: list[int], is_authority: bool
) -> None:
    problems = Problems(FakeClock(), controller_id=1)
    problems.update(
        "certificates", check_certificates([Expiry(NOW_S + days * DAY_S, "/etc/a.pem", is_authority)], [], NOW_S)
    )
    assert [problem.kind for problem in problems.current()] == kinds
    for problem in problems.current():
        assert "/etc/a.pem" in problem.message
        assert ("authority" in problem.message) == is_authority
        assert is_fault(problem.kind) == (days == 0)

    problems.update(
        "certificates", check_certificates([Expiry(NOW_S + 365 * DAY_S, "/etc/a.pem", is_authority)], [], NOW_S)
    )
    assert problems.current() == []


def test_a_failed_renewal_is_a_notice_that_says_why() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    problems.update("certificates", check_certificates([], ["/etc/a.pem: Permission denied"], NOW_S))
    (problem,) = problems.current()
    assert not is_fault(problem.kind)
    assert "/etc/a.pem: Permission denied" in problem.message


def test_the_message_stays_the_same_while_time_passes() -> None:
    problems = Problems(FakeClock(), broker_id=1)
    expiries = [Expiry(NOW_S + 5 * DAY_S, "/etc/a.pem", is_authority=False)]
    problems.update("certificates", check_certificates(expiries, [], NOW_S))
    first = problems.summary()
    problems.update("certificates", check_certificates(expiries, [], NOW_S + DAY_S))
    assert problems.summary() is first


@pytest.mark.parametrize(("life_days", "left_days", "count"), [(6, 5, 0), (6, 1, 1), (90, 15, 0), (90, 13, 1)])
def test_a_certificate_is_reported_only_in_its_last_quarter(
    life_days: int, left_days: int, count: int, tmp_path: Path
) -> None:
    issued_at_s = NOW_S - (life_days - left_days) * DAY_S
    file = tmp_path / "node.pem"
    file.write_bytes(CertificateAuthority.create("shop", issued_at_s).issue("node", days=life_days))
    certificates = Certificates(TlsFiles((file,)), now_s=lambda: NOW_S)
    assert len(list(check_certificates(certificates.expiries, [], NOW_S))) == count
