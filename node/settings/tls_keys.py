"""The settings for TLS, under Kafka's names (KIP-651): PEM in files, or in the configuration file itself."""

import re
import ssl
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ...cluster.config_key import parse_bool
from ...proto.errors import KafkaConfigurationError
from ...transport.tls.certificates import Certificates, Source, TlsFiles, TlsStores
from ...transport.tls.names import CertificateNames
from ..security.principal_rules import PrincipalRule, parse_principal_rules
from .cipher_suites import CipherSuites
from .node_config import ConfigValues, parse_text
from .setting import build, derived_from, key_of, setting, view

_CLIENT_AUTH: Final = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_OLD_VERSIONS: Final = frozenset({"SSLv2", "SSLv2Hello", "SSLv3", "TLS", "TLSv1", "TLSv1.1"})
_PEM_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]{1,40})-----(.*?)-----END \1-----", re.DOTALL)
_PEM_LINE: Final = 64


class UnusableTlsError(KafkaConfigurationError):
    """The settings of a listener are valid, and Kafka starts with them, but no client could connect."""


def _parse_pem(text: str) -> str:
    """Reads PEM text that is in one line, as the configuration file has it, or has `\n` as in Java.

    PEM needs its lines.
    """
    text = text.replace("\\n", "\n")
    blocks = []
    for label, body in _PEM_BLOCK.findall(text):
        packed = re.sub(r"\s+", "", body)
        if ":" in packed:  # an old format with headers, which cannot do without its own lines
            raise ValueError("must be PKCS#8; convert the key with `openssl pkcs8 -topk8 -in KEY.pem -out NEW.pem`")
        lines = [packed[start : start + _PEM_LINE] for start in range(0, len(packed), _PEM_LINE)]
        blocks.append("\n".join((f"-----BEGIN {label}-----", *lines, f"-----END {label}-----", "")))
    if not blocks:
        raise ValueError("must be PEM text: -----BEGIN ...----- and so on; for a file, use the key with .location")
    return "".join(blocks)


def _parse_certificates(text: str) -> str:
    if "PRIVATE KEY" in text:
        raise ValueError(f"must not have a private key, which clients could read here; that is for {KEYSTORE_KEY.name}")
    return _parse_pem(text)


def _parse_location(text: str) -> str:
    if "-----BEGIN " in text:
        raise ValueError("must be the path of a file; for PEM text itself there are other keys that begin with ssl.")
    return parse_text(text)


def _parse_client_auth(text: str) -> str:
    if text.lower() not in _CLIENT_AUTH:
        raise ValueError(f"must be {', '.join(_CLIENT_AUTH)}")
    return text.lower()


def _parse_versions(text: str) -> tuple[str, ...]:
    names = {name.strip() for name in text.split(",") if name.strip()}
    if not names <= _VERSIONS.keys() | _OLD_VERSIONS:
        raise ValueError(f"must be {' or '.join(_VERSIONS)}, or both with a comma; older versions are not safe")
    return tuple(sorted(names))


def _checked_suites(text: str) -> str:
    CipherSuites.parse(text)
    return text


def _checked_rules(text: str) -> str:
    parse_principal_rules(text)
    return text


@dataclass(frozen=True, slots=True)
class PrincipalConfig:
    """Maps a certificate to the name of its owner."""

    rules: tuple[PrincipalRule, ...] = setting(
        "ssl.principal.mapping.rules",
        "DEFAULT",
        _checked_rules,
        "How the subject of a client's certificate becomes a user name: rules such as `RULE:^CN=(.*),O=Example$/$1/`, "
        "of which the first that matches counts, or DEFAULT for the whole subject.",
        convert=parse_principal_rules,
    )


@dataclass(frozen=True, slots=True)
class TlsStoreConfig:
    """The settings that say where the key store and the trust store are. They become `TlsFiles`."""

    key_store_type: str = setting(
        "ssl.keystore.type",
        "PEM",
        str.upper,
        "The format of the key store: PEM, JKS or PKCS12. It need not be set: each is recognized by its content.",
    )
    key_store_location: str | None = setting(
        "ssl.keystore.location",
        None,
        _parse_location,
        "The file with the private key, its certificate, and those of its issuers; in PEM, in this order. The node "
        "looks at it once a minute, and uses a new certificate without a restart.",
    )
    key_store_password: str | None = setting(
        "ssl.keystore.password", None, str, "The password of a key store in JKS or PKCS12.", is_sensitive=True
    )
    key: str | None = setting(
        "ssl.keystore.key", None, _parse_pem, "The private key itself, in PEM, instead of a file.", is_sensitive=True
    )
    certificate_chain: str | None = setting(
        "ssl.keystore.certificate.chain",
        None,
        _parse_certificates,
        "The certificate for `ssl.keystore.key`, and those of its issuers, in PEM.",
    )
    key_password: str | None = setting(
        "ssl.key.password", None, str, "The password of the private key, if it has one of its own.", is_sensitive=True
    )
    trust_store_type: str = setting(
        "ssl.truststore.type", "PEM", str.upper, "The format of the trust store, as for the key store."
    )
    trust_store_location: str | None = setting(
        "ssl.truststore.location",
        None,
        _parse_location,
        "The file with the certificates to trust: of root authorities (CAs), of issuing ones, or of single clients.",
    )
    trust_store_password: str | None = setting(
        "ssl.truststore.password", None, str, "The password of a trust store in JKS or PKCS12.", is_sensitive=True
    )
    trusted_certificates: str | None = setting(
        "ssl.truststore.certificates",
        None,
        _parse_certificates,
        "These certificates themselves, in PEM, instead of a file.",
    )


@dataclass(frozen=True, slots=True)
class TlsConfig:
    """How one listener speaks TLS."""

    files: TlsFiles = derived_from(TlsStoreConfig)
    client_auth: ssl.VerifyMode = setting(
        "ssl.client.auth",
        "none",
        _parse_client_auth,
        "Whether clients show a certificate: none, requested (they may), or required.",
        convert=lambda word: _CLIENT_AUTH[word],
    )
    versions: tuple[ssl.TLSVersion, ...] = setting(
        "ssl.enabled.protocols",
        tuple(_VERSIONS),
        _parse_versions,
        "The versions of TLS that clients may use: TLSv1.2, TLSv1.3, or both. Older ones are left out.",
        convert=lambda names: tuple(_VERSIONS[name] for name in sorted(_VERSIONS.keys() & names or _VERSIONS)),
    )
    ciphers: CipherSuites = setting(
        "ssl.cipher.suites",
        "",
        _checked_suites,
        "The cipher suites that clients may use, by Java's or OpenSSL's names. Java's without forward secrecy, or with "
        "CBC, are left out. With TLSv1.3, TLS_AES_256_GCM_SHA384 is always accepted. Default: safe ones.",
        convert=CipherSuites.parse,
    )
    may_change_subject: bool = setting(
        "ssl.allow.dn.changes",
        False,
        parse_bool,
        "Whether a certificate that replaces another while the node runs may have another subject.",
    )
    may_lose_names: bool = setting(
        "ssl.allow.san.changes",
        False,
        parse_bool,
        "Whether such a certificate may lack some of the other names of the one before.",
    )
    remarks: tuple[str, ...] = ()  # each names a setting, and what is not done as it says

    def open(self, replacing: Certificates | None = None) -> Certificates:
        """Reads the certificates. They must be for the same host as those that they are `replacing`.

        As in Kafka, a listener starts with certificates that have expired. The log then warns of them.

        :raises KafkaConfigurationError: they cannot be used; says what to do
        """
        old = None if replacing is None else replacing.last_seen.key_store
        return Certificates(
            self.files, check=_SameHost(self, None if old is None else old.names), may_be_expired=replacing is None
        )

    def configure(self, context: ssl.SSLContext) -> None:
        """Sets what the certificates do not say."""
        context.minimum_version = self.versions[0]
        context.maximum_version = self.versions[-1]
        self.ciphers.configure(context)


KEYSTORE_LOCATION: Final = key_of(TlsStoreConfig, "key_store_location")
KEYSTORE_KEY: Final = key_of(TlsStoreConfig, "key")
CLIENT_AUTH: Final = key_of(TlsConfig, "client_auth")


def tls_config(values: ConfigValues) -> TlsConfig:
    """Returns the settings of one listener.

    :raises UnusableTlsError: there is no key, or no trust in clients' certificates; says what to set
    """
    files = tls_files(values)
    if not files.key_store:
        raise UnusableTlsError(
            f"set {KEYSTORE_LOCATION.name} to a file with the private key and the certificate of this node"
        )
    config = build(TlsConfig, values, files=files, remarks=_remarks(values))
    if config.ciphers.excludes_tls_1_2 and ssl.TLSVersion.TLSv1_3 not in config.versions:
        raise UnusableTlsError("ssl.cipher.suites has only suites of TLSv1.3; add it to ssl.enabled.protocols")
    if not files.trust_store and config.client_auth is not ssl.CERT_NONE:
        advice = "set ssl.truststore.location to a file with the authorities (CAs) that issue clients' certificates"
        if config.client_auth is ssl.CERT_REQUIRED:
            raise UnusableTlsError(advice)
        remark = f"{CLIENT_AUTH.name}: no client is asked for a certificate; {advice}"
        return replace(config, client_auth=ssl.CERT_NONE, remarks=(*config.remarks, remark))
    return config


def _remarks(values: ConfigValues) -> tuple[str, ...]:
    versions = key_of(TlsConfig, "versions")
    suites = key_of(TlsConfig, "ciphers")
    old = ", ".join(name for name in values[versions] if name not in _VERSIONS)
    return (
        *([f"{versions.name}: these are not safe, and are not offered: {old}"] if old else []),
        *(f"{suites.name}: {remark}" for remark in view(TlsConfig, values).ciphers.remarks),
    )


def tls_files(values: ConfigValues) -> TlsFiles:
    """Returns where the stores are, if anywhere.

    :raises KafkaConfigurationError: settings contradict each other
    """
    given = view(TlsStoreConfig, values)
    return TlsFiles(
        _sources(values, "key_store_location", "key", "certificate_chain"),
        _sources(values, "trust_store_location", "trusted_certificates"),
        given.key_password,
        given.key_store_password,
        given.trust_store_password,
    )


class _SameHost:
    """Refuses to exchange a certificate for that of another host, which would lock out all clients."""

    def __init__(self, config: TlsConfig, names: CertificateNames | None) -> None:
        self._config = config
        self._names = names

    def __call__(self, stores: TlsStores) -> None:
        if stores.key_store is None:
            return
        old, new = self._names, stores.key_store.names
        if old is not None:
            if new.subject != old.subject and not self._config.may_change_subject:
                raise KafkaConfigurationError(
                    f"the new certificate is for {new.subject!r}, the old one for {old.subject!r}; if that is right, "
                    "set ssl.allow.dn.changes=true and restart"
                )
            lost = {*old.dns, *old.ips, *old.uris} - {*new.dns, *new.ips, *new.uris}
            if lost and not self._config.may_lose_names:
                raise KafkaConfigurationError(
                    f"the new certificate lacks the name {min(lost)}; if that is right, set "
                    "ssl.allow.san.changes=true and restart"
                )
        self._names = new


def _sources(values: ConfigValues, *field_names: str) -> tuple[Source, ...]:
    """Returns the file in the first of these fields of `TlsStoreConfig`, or the PEM texts in all the others."""
    location, *inline = (key_of(TlsStoreConfig, name) for name in field_names)
    path = values[location]
    texts = [values[key] for key in inline]
    if path is None:
        if any(texts) and not all(texts):
            raise KafkaConfigurationError(f"set {' and '.join(key.name for key in inline)}: one needs the other")
        return tuple(text for text in texts if text)
    if any(texts):
        raise KafkaConfigurationError(f"set either {location.name} or {' and '.join(key.name for key in inline)}")
    return (Path(path),)
