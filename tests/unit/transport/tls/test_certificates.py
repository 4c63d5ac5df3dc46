"""Certificates are exchanged while a process runs, and a mistake in the new ones never ends its service."""

import asyncio
import logging
from pathlib import Path

import pytest
from harness.waiting import wait_for
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.tls import certificates as module
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import LOOK_EVERY_S, Certificates, TlsFiles, TlsStores, watch_all

START_S = 1_800_000_000.0
DAY_S = 86_400
CA = CertificateAuthority.create("Test CA", START_S)


class Time:
    """The clock on the wall, and the one that never jumps."""

    def __init__(self) -> None:
        self.passed_s = 0.0

    def now_s(self) -> float:
        return START_S + self.passed_s

    def monotonic_s(self) -> float:
        return self.passed_s


class Files:
    """A key store and a trust store in a folder, and who watches them."""

    def __init__(self, folder: Path, days: int = 365) -> None:
        self.key_store, self.trust_store = folder / "node.pem", folder / "ca.pem"
        self.key_store.write_bytes(CA.issue("first", days=days))
        self.trust_store.write_bytes(CA.certificate)
        self.time = Time()
        self.files = TlsFiles((self.key_store,), (self.trust_store,))
        self.certificates = Certificates(self.files, now_s=self.time.now_s, monotonic_s=self.time.monotonic_s)

    def subject_after(self, seconds: float) -> str:
        self.time.passed_s += seconds
        store = self.certificates.current.key_store
        assert store is not None
        return store.names.subject


def test_new_files_count_after_a_minute(tmp_path: Path) -> None:
    files = Files(tmp_path)
    first = files.certificates.current
    files.key_store.write_bytes(CA.issue("second"))
    assert files.subject_after(LOOK_EVERY_S - 1) == "CN=first"
    assert files.certificates.current is first
    assert files.subject_after(1) == "CN=second"
    files.key_store.write_bytes(CA.issue("third"))
    assert files.certificates.look().key_store.names.subject == "CN=third"  # type: ignore[union-attr]


def test_a_link_that_points_elsewhere_is_a_change(tmp_path: Path) -> None:
    """Kubernetes exchanges secrets like this. Here even size and time are the same."""
    for name in ("a", "b"):
        (tmp_path / name).write_bytes(CA.issue(name))
    link = tmp_path / "link"
    link.symlink_to("a")
    time = Time()
    certificates = Certificates(TlsFiles((link,)), now_s=time.now_s, monotonic_s=time.monotonic_s)
    (tmp_path / "new").symlink_to("b")
    (tmp_path / "new").rename(link)
    time.passed_s += LOOK_EVERY_S
    assert str(certificates.current.key_store and certificates.current.key_store.names) == "CN=b"


def test_certificates_that_cannot_be_used_leave_the_old_ones(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    files = Files(tmp_path)
    half = CA.issue("second")
    for broken in (half[: len(half) // 2], b"", None):
        if broken is None:
            files.key_store.unlink()
        else:
            files.key_store.write_bytes(broken)
        caplog.clear()
        assert files.subject_after(LOOK_EVERY_S) == "CN=first"
        assert files.subject_after(LOOK_EVERY_S) == "CN=first"
        (logged,) = caplog.messages  # once, not every minute
        assert str(files.key_store) in logged
    files.key_store.write_bytes(half)
    assert files.subject_after(LOOK_EVERY_S) == "CN=second"


def test_the_log_warns_each_day_from_30_days_before_the_expiry(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    files = Files(tmp_path, days=365)
    files.time.passed_s = 315 * DAY_S
    days = []
    for day in range(1, 24):
        files.subject_after(DAY_S)
        days += [day] * len(caplog.messages)
        caplog.clear()
        files.subject_after(LOOK_EVERY_S)
        assert not caplog.messages
    assert days == [20, 21, 22, 23]
    files.key_store.write_bytes(CertificateAuthority(CA.key_store, files.time.now_s()).issue("second"))
    assert files.subject_after(DAY_S) == "CN=second"
    assert not caplog.messages


def test_a_check_refuses_certificates_at_the_start_and_later(tmp_path: Path) -> None:
    def only_first(stores: TlsStores) -> None:
        if stores.key_store is not None and stores.key_store.names.subject != "CN=first":
            raise KafkaConfigurationError("another name")

    files = Files(tmp_path)
    certificates = Certificates(files.files, check=only_first, now_s=files.time.now_s)
    files.key_store.write_bytes(CA.issue("second"))
    assert str(certificates.look().key_store and certificates.look().key_store.names) == "CN=first"  # type: ignore[union-attr]
    with pytest.raises(KafkaConfigurationError, match="another name"):
        Certificates(files.files, check=only_first, now_s=files.time.now_s)


def test_sources_may_be_several_files_or_text(tmp_path: Path) -> None:
    key, _, certificate = CA.issue("split").partition(b"-----BEGIN CERTIFICATE")
    (tmp_path / "key").write_bytes(key)
    text = "-----BEGIN CERTIFICATE" + certificate.decode()
    stores = Certificates(TlsFiles((tmp_path / "key", text)), now_s=Time().now_s).current
    assert str(stores.key_store and stores.key_store.names) == "CN=split"
    assert stores.trust_store is None


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(KafkaConfigurationError, match=f"{tmp_path}/none: No such file"):
        Certificates(TlsFiles((tmp_path / "none",)))
    with pytest.raises(KafkaConfigurationError, match="larger than 1 MiB"):
        Certificates(TlsFiles((Path("/dev/zero"),)))
    (tmp_path / "empty").touch()
    with pytest.raises(KafkaConfigurationError, match=f"{tmp_path}/empty: has no certificate"):
        Certificates(TlsFiles(trust_store=(tmp_path / "empty",)))


async def test_a_process_that_opens_no_connections_still_notices_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(module, "LOOK_EVERY_S", 0)

    files = Files(tmp_path, days=10)
    files.time.passed_s = 9 * DAY_S
    watching = asyncio.create_task(watch_all(asyncio.Event()))

    def is_logged(event: str) -> bool:
        return any(message.startswith(event) for message in caplog.messages)

    await asyncio.to_thread(wait_for, lambda: is_logged("certificates_expire days="))
    files.key_store.write_bytes(CA.issue("second"))
    await asyncio.to_thread(wait_for, lambda: is_logged("certificates_exchanged names=CN=second"))
    watching.cancel()
    with pytest.raises(asyncio.CancelledError):
        await watching


def test_the_authority_that_has_issued_the_certificate_counts_and_not_a_newer_one_beside_it(tmp_path: Path) -> None:
    files = Files(tmp_path)
    old = CertificateAuthority.create("Test CA", START_S, days=5)
    files.trust_store.write_bytes(old.certificate + CA.certificate)
    files.key_store.write_bytes(old.issue("first"))
    assert files.certificates.look().expires_at_s == START_S + 5 * DAY_S
    files.key_store.write_bytes(CA.issue("second", days=100))
    assert files.certificates.look().expires_at_s == START_S + 100 * DAY_S


def test_a_failed_renewal_is_known_until_the_file_is_fixed(tmp_path: Path) -> None:
    files = Files(tmp_path)
    files.key_store.write_bytes(CA.certificate)
    files.certificates.look()
    assert any(str(files.key_store) in error for error in module.renewal_errors())

    files.key_store.write_bytes(CA.issue("second"))
    files.certificates.look()
    assert files.certificates.renewal_error == ""

    files.certificates.refuse(KafkaConfigurationError("the key is too short"))
    files.certificates.look()
    assert "the key is too short" in files.certificates.renewal_error
    files.key_store.write_bytes(CA.issue("third"))
    files.certificates.look()
    assert files.certificates.renewal_error == ""


def test_replaced_files_are_no_longer_reported(tmp_path: Path) -> None:
    files = Files(tmp_path)
    assert str(files.key_store) in [expiry.source for expiry in module.expiries()]
    files.certificates.retire()
    assert str(files.key_store) not in [expiry.source for expiry in module.expiries()]
