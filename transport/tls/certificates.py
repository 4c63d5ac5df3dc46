"""Key and certificates of one process, read from files, and read again when the files change.

Callers read `Certificates.current` for each new connection. Once a minute it checks the files. Entire
files are compared, because Kubernetes exchanges links, and because modification times are unreliable. New certificates
that cannot be used are reported in the log, and the old ones stay in use. Connections that are open already stay open.
"""

import asyncio
import logging
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.errors import KafkaConfigurationError

if TYPE_CHECKING:
    from .pem import KeyStore, TrustStore

logger = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 60
WARNING_BEFORE_S: Final = 30 * 86_400
_WARN_EVERY_S: Final = 86_400
_FILE_BYTES_MAX: Final = 1024 * 1024

type Source = Path | str
"""A file in PEM, JKS or PKCS#12, or PEM text itself."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """Where key and certificates are. Several sources are read as if they were one file."""

    key_store: Sequence[Source] = field(default=(), repr=False)
    """Private key and certificate chain. Empty: this side does not say who it is."""
    trust_store: Sequence[Source] = ()
    """Certificates of the authorities (CAs) to trust. Empty: those that the operating system trusts."""
    key_password: str | None = field(default=None, repr=False)
    key_store_password: str | None = field(default=None, repr=False)
    """Only JKS and PKCS#12 have these two."""
    trust_store_password: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class TlsStores:
    """The certificates as they were read at one moment. It never changes; new certificates come as a new instance."""

    key_store: KeyStore | None
    trust_store: TrustStore | None
    remark: str = ""  # for the log: how the trust store differs from its file

    @property
    def expires_at_s(self) -> float:
        """Unix time from which on connections will fail."""
        stores = (self.key_store, self.trust_store)
        return min((store.expires_at_s for store in stores if store is not None), default=float("inf"))

    @property
    def trusted_pem(self) -> bytes | None:
        """The certificates of the trust store, if there is one."""
        return None if self.trust_store is None else self.trust_store.certificates


class Expiry(NamedTuple):
    """When a certificate in use expires."""

    expires_at_s: float  # Unix time
    source: str  # its files, for operators
    is_authority: bool
    lifetime_s: float = float("inf")

    def is_near(self, now_s: float, notice_s: float) -> bool:
        """Returns True if less than `notice_s` is left. A short-lived certificate must also be in its last quarter."""
        return self.expires_at_s - now_s < min(notice_s, self.lifetime_s / 4)


_IN_USE: Final[weakref.WeakSet[Certificates]] = weakref.WeakSet()


def look_at_all() -> None:
    """Looks at the files of all certificates of this process at once, for those who do not want to wait a minute."""
    for certificates in list(_IN_USE):
        certificates.look()


def first_expiries() -> dict[str, Expiry]:
    """Returns the earliest expiry of the certificates in use, by the files that they are in."""
    first: dict[str, Expiry] = {}
    for certificates in list(_IN_USE):
        for expiry in certificates.expiries_of(certificates.current):
            first[certificates.name] = min(expiry, first.get(certificates.name, expiry))
    return first


def expiries() -> list[Expiry]:
    """Returns the expiry of each key store and trust store in use, with the earliest first."""
    return sorted({expiry for certificates in list(_IN_USE) for expiry in certificates.expiries})


def renewal_errors() -> list[str]:
    """Returns the reasons why files of certificates cannot be used, so that older certificates stay in use."""
    return sorted({certificates.renewal_error for certificates in list(_IN_USE)} - {""})


async def watch_all(hurry: asyncio.Event) -> None:
    """Looks at the files of all certificates now, every minute, and whenever `hurry` is set, until cancelled.

    Otherwise a process that opens no connections for months would tell nobody that its certificates expire.
    """
    while True:
        hurry.clear()
        if _IN_USE:
            await asyncio.to_thread(look_at_all)
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_EVERY_S):
                await hurry.wait()


class Certificates:
    """The newest certificates that can be used. May be asked from any thread."""

    def __init__(
        self,
        files: TlsFiles,
        *,
        check: Callable[[TlsStores], TlsStores | None] | None = None,
        may_be_expired: bool = False,
        now_s: Callable[[], float] = time.time,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Reads the files.

        `check` may refuse certificates, now and later, by raising a KafkaConfigurationError, or return others to use.
        `may_be_expired` holds only for the first certificates.

        :raises KafkaConfigurationError: they cannot be used; says what to do
        """
        self._files = files
        self._check = check
        self._now_s = now_s
        self._monotonic_s = monotonic_s
        self._lock = threading.Lock()
        self._looked_at_s = monotonic_s()
        self._warned_at_s = float("-inf")
        self._last_error = ""
        self._refusal = ""  # why a server cannot use `_current`
        self._texts = self._read()
        self._current = self._load(self._texts, may_be_expired)
        _IN_USE.add(self)

    @property
    def files(self) -> TlsFiles:
        return self._files

    def adopt(self, other: Certificates) -> None:
        """Uses the files and the certificates of `other` from now on, for those who cannot be given another object."""
        with self._lock:
            self._files = other._files
            self._check = other._check
            self._texts = other._texts
            self._current = other._current
            self._last_error = ""
            self._refusal = ""
        other.retire()

    def retire(self) -> None:
        """Stops watching these files, because others have replaced them. Open connections may still hold this."""
        _IN_USE.discard(self)

    def refuse(self, error: KafkaConfigurationError) -> None:
        """Notes that a server cannot use `current`, and keeps the certificates that it had before."""
        logger.error("certificates_not_exchanged the old ones stay in use: %s", error)
        self._refusal = f"{self.name}: {error}"

    @property
    def renewal_error(self) -> str:
        """Why the certificates in use are not those in the files; empty if they are."""
        return self._last_error or self._refusal

    @property
    def expiries(self) -> list[Expiry]:
        """The expiry of the key store and of the trust store, as they were last seen."""
        return self.expiries_of(self._current)

    def expiries_of(self, stores: TlsStores) -> list[Expiry]:
        """Returns the expiry of the key store and of the trust store in one state of these files."""
        parts = ((stores.key_store, self._files.key_store, False), (stores.trust_store, self._files.trust_store, True))
        return [
            Expiry(store.expires_at_s, _names(sources), is_authority, store.lifetime_s)
            for store, sources, is_authority in parts
            if store is not None
        ]

    @property
    def name(self) -> str:
        """The files, for operators. The text of a certificate that is in none is not shown."""
        sources = (*self._files.key_store, *self._files.trust_store)
        return ", ".join(str(source) if isinstance(source, Path) else "(settings)" for source in dict.fromkeys(sources))

    @property
    def current(self) -> TlsStores:
        """The certificates for a new connection. To see whether they have changed, compare instances with `is`."""
        if self._monotonic_s() - self._looked_at_s >= LOOK_EVERY_S and self._lock.acquire(blocking=False):
            try:
                self._look()
            finally:
                self._lock.release()
        return self._current

    @property
    def last_seen(self) -> TlsStores:
        """Like `current`, but never looks at the files."""
        return self._current

    def look(self) -> TlsStores:
        """Looks at the files at once."""
        with self._lock:
            self._look()
        return self._current

    def _look(self) -> None:
        self._looked_at_s = self._monotonic_s()
        try:
            texts = self._read()
            if texts != self._texts:
                self._current = self._load(texts)
                self._texts = texts
                self._refusal = ""
                logger.info(
                    "certificates_exchanged names=%s", self._current.key_store and self._current.key_store.names
                )
            self._last_error = ""
        except KafkaConfigurationError as error:
            if str(error) != self._last_error:
                logger.error("certificates_not_exchanged the old ones stay in use: %s", error)
            self._last_error = str(error)
        self._warn_before_expiry()

    def _warn_before_expiry(self) -> None:
        left_s = self._current.expires_at_s - self._now_s()
        is_near = any(expiry.is_near(self._now_s(), WARNING_BEFORE_S) for expiry in self.expiries)
        if is_near and self._monotonic_s() - self._warned_at_s >= _WARN_EVERY_S:
            self._warned_at_s = self._monotonic_s()
            logger.warning(
                "certificates_expire days=%d files=%s; write new ones to these files, no restart is needed",
                left_s // 86_400,
                _names((*self._files.key_store, *self._files.trust_store)),
            )

    def _read(self) -> tuple[bytes, bytes]:
        return _read_all(self._files.key_store), _read_all(self._files.trust_store)

    def _load(self, texts: tuple[bytes, bytes], may_be_expired: bool = False) -> TlsStores:
        from .java_stores import key_store_as_pem, trust_store_as_pem
        from .pem import issuer_validity, read_key_store, read_trust_store  # never imported without TLS

        files = self._files
        now_s = self._now_s()

        def key_store() -> KeyStore:
            text = key_store_as_pem(texts[0], files.key_store_password, files.key_password)
            return read_key_store(text, files.key_password, now_s, may_be_expired)

        def trust_store() -> TrustStore:
            return read_trust_store(trust_store_as_pem(texts[1], files.trust_store_password), now_s, may_be_expired)

        own = _named(files.key_store, key_store)
        trust = _named(files.trust_store, trust_store)
        if own is not None and trust is not None and (issuer := issuer_validity(own, trust)) is not None:
            expires_at_s, lifetime_s = issuer  # a newer authority beside it does not help
            trust = replace(trust, expires_at_s=expires_at_s, lifetime_s=lifetime_s)
        stores = TlsStores(own, trust)
        return (self._check and self._check(stores)) or stores


def _named[Store](sources: Sequence[Source], read: Callable[[], Store]) -> Store | None:
    """Reads one store, if there are files for it. An error begins with their names."""
    if not sources:
        return None
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.x509 import InvalidVersion

    try:
        return read()
    except KafkaConfigurationError as error:
        problem = str(error)
    except (
        ValueError,
        UnsupportedAlgorithm,
        InvalidVersion,
    ) as error:  # of a certificate; keys are read with more care
        problem = f"has a certificate that cannot be used: {error}"
    raise KafkaConfigurationError(f"{_names(sources)}: {problem}")


def _read_all(sources: Sequence[Source]) -> bytes:
    return b"\n".join(source.encode() if isinstance(source, str) else _read_file(source) for source in sources)


def _read_file(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise KafkaConfigurationError(f"{path}: {error.strerror}") from None
    if len(data) > _FILE_BYTES_MAX:
        raise KafkaConfigurationError(f"{path}: is larger than 1 MiB, so it cannot be a file of certificates")
    return data


def _names(sources: Sequence[Source]) -> str:
    names = ("the PEM text in the settings" if isinstance(source, str) else str(source) for source in sources)
    return ", ".join(dict.fromkeys(names))
