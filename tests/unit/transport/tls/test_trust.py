"""Which authorities clients accept."""

import ssl
import time

from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.trust import trusting_context


def test_servers_are_checked_without_the_strict_rules_of_newer_pythons():
    context = trusting_context()
    assert context.check_hostname and context.verify_mode is ssl.CERT_REQUIRED
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT


def test_given_authorities_replace_those_of_the_system_unless_they_add_to_them(tmp_path, monkeypatch):
    own = CertificateAuthority.create("own", time.time()).certificate
    (tmp_path / "system.pem").write_bytes(CertificateAuthority.create("system", time.time()).certificate)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))

    def trusted(**arguments):
        authorities = trusting_context(**arguments).get_ca_certs()
        return {name for name in ("own", "system") if name in str([entry["subject"] for entry in authorities])}

    assert trusted() == {"system"}
    assert trusted(ca_pem=own) == {"own"}
    assert trusted(ca_pem=own, adds_system_cas=True) == {"own", "system"}
