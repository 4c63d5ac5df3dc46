"""Certificates that are made or read under freezegun leave cryptography able to make more afterwards."""

import subprocess
import sys

import pytest
from klamm.transport.tls.authority import CertificateAuthority

pytestmark = pytest.mark.job("slow")

NOW_S = 1_800_000_000
PROGRAM = """
import sys
import freezegun
from cryptography import x509
from klamm.transport.tls import pem
from klamm.transport.tls.authority import CertificateAuthority

with freezegun.freeze_time("2000-01-01"):
    {first_use}
CertificateAuthority.create("later", {now_s})
"""


@pytest.mark.parametrize(
    "first_use",
    [
        f"CertificateAuthority.create('frozen', {NOW_S})",
        "pem._time(x509.load_pem_x509_certificate(sys.stdin.buffer.read()), 'not_valid_after')",
    ],
    ids=["made", "read"],
)
def test_the_first_certificate_of_a_process_in_frozen_time(first_use: str) -> None:
    """In a new process, since cryptography looks up the class `datetime` only once."""
    program = PROGRAM.format(first_use=first_use, now_s=NOW_S)
    certificate = CertificateAuthority.create("Test CA", NOW_S).certificate
    ended = subprocess.run([sys.executable, "-P", "-c", program], input=certificate, capture_output=True, check=False)
    assert ended.returncode == 0, ended.stderr.decode()
