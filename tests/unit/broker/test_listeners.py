"""How the listeners of a broker are protected: what its file may say, and what is refused."""

import ssl
from pathlib import Path

import pytest
from klamm.broker.listeners import ListenerConfig
from klamm.broker.settings.config import BROKER_DEFINITION, BrokerConfig
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.cluster.image import MetadataImage
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import KafkaConfigurationError
from klamm.proto.identifiers import BrokerId
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_BROKER
from klamm.transport.node_protection import stores_for_nobody
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.ssl_contexts import ServerContexts

MINIMAL = "node.id=1\nlog.dirs=/data\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"
TWO = (
    "listeners=GRPC://127.0.0.1:1,INSIDE://127.0.0.1:2,OUTSIDE://127.0.0.1:3\n"
    "listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL\nssl.keystore.location=/k.pem\n"
)
PEM = "-----BEGIN {0}-----\\\n  {1}\\\n  {1}\\\n-----END {0}-----"


def config(lines: str) -> BrokerConfig:
    return BrokerConfig.from_properties(parse_properties(MINIMAL + lines))


def listeners(lines: str) -> dict[str, ListenerConfig]:
    kafka = config(lines).kafka
    assert kafka is not None
    return {each.name: each for each in kafka.listeners}


def test_listeners_have_free_names_and_their_own_protection() -> None:
    found = listeners(TWO)
    assert list(found) == ["INSIDE", "OUTSIDE"]
    assert (found["INSIDE"].security.tls, found["INSIDE"].security.sasl) == (None, None)
    security = found["OUTSIDE"].security
    assert security.tls is not None and security.tls.files.key_store == (Path("/k.pem"),)
    assert security.sasl is not None and security.sasl.mechanisms == ("SCRAM-SHA-512",)


@pytest.mark.parametrize(
    ("host", "protocols", "is_warned"),
    [
        ("10.0.0.1", "CLIENTS:SASL_SSL", True),
        ("10.0.0.1", "CLIENTS:SASL_SSL,GRPC:PLAINTEXT", False),
        ("127.0.0.1", "CLIENTS:SASL_SSL", False),
        ("10.0.0.1", "CLIENTS:PLAINTEXT", False),
    ],
)
def test_a_broker_warns_of_a_listener_that_was_left_open(host: str, protocols: str, is_warned: bool) -> None:
    key_store = "ssl.keystore.location=/k.pem\n" if "SSL" in protocols else ""
    found = config(
        f"listeners=GRPC://{host}:1,CLIENTS://10.0.0.1:2\nlistener.security.protocol.map={protocols}\n{key_store}"
    )
    assert any("add GRPC:SASL_SSL" in remark for remark in found.remarks) is is_warned


def test_a_certificate_is_a_login_too_and_any_port_can_be_forgotten() -> None:
    found = config(
        "listeners=GRPC://10.0.0.1:1,KAFKA://10.0.0.1:2,CLIENTS://10.0.0.1:3\nssl.keystore.location=/k.pem\n"
        "listener.security.protocol.map=CLIENTS:SSL\nssl.client.auth=required\nssl.truststore.location=/ca.pem\n"
    )
    for name in ("GRPC", "KAFKA"):
        assert any(f"add {name}:SASL_SSL" in remark for remark in found.remarks)


def test_a_remark_names_the_setting_for_certificates_besides_passwords() -> None:
    lines = TWO + "ssl.truststore.location=/ca.pem\nssl.client.auth=required\n"
    own = "listener.name.outside.ssl.client.auth"
    assert [own in remark for remark in config(lines).remarks] == [True]
    assert not config(lines.replace("ssl.client.auth", own)).remarks


def test_a_setting_for_one_listener_or_one_mechanism_counts_more() -> None:
    found = listeners(
        TWO
        + "connections.max.reauth.ms=1000\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n"
        + "listener.name.outside.connections.max.reauth.ms=2000\n"
        + "listener.name.outside.plain.connections.max.reauth.ms=3000\n"
        + "listener.name.outside.ssl.keystore.location=/other.pem\n"
    )
    security = found["OUTSIDE"].security
    assert security.tls is not None and security.tls.files.key_store == (Path("/other.pem"),)
    assert security.sasl is not None
    assert security.sasl.lifetimes_ms == {"PLAIN": 3000, "SCRAM-SHA-256": 2000}


def test_a_rate_of_connections_is_for_all_listeners_together_or_for_one() -> None:
    key = "max.connection.creation.rate"
    kafka = config(TWO + f"{key}=50\nlistener.name.outside.{key}=20\n").kafka
    assert kafka is not None and kafka.connection_rate_max == 50
    assert {each.name: each.connection_rate_max for each in kafka.listeners} == {"INSIDE": 2**31 - 1, "OUTSIDE": 20}
    with pytest.raises(KafkaConfigurationError, match=rf"listener\.name\.outside\.{key}=-1: must be"):
        config(TWO + f"listener.name.outside.{key}=-1\n")


def test_those_who_log_in_need_a_certificate_only_if_their_listener_says_so() -> None:
    trusted = TWO + "ssl.truststore.location=/ca.pem\nssl.client.auth=required\n"
    for lines, client_auth in (
        (trusted, ssl.CERT_NONE),
        (trusted + "listener.name.outside.ssl.client.auth=required\n", ssl.CERT_REQUIRED),
        (trusted.replace("SASL_SSL", "SSL"), ssl.CERT_REQUIRED),
    ):
        tls = listeners(lines)["OUTSIDE"].security.tls
        assert tls is not None and tls.client_auth is client_auth


def test_pem_may_stand_in_the_file_itself() -> None:
    key, chain = PEM.format("PRIVATE KEY", "A" * 50), PEM.format("CERTIFICATE", "B" * 50)
    tls = listeners(
        "listener.security.protocol.map=KAFKA:SSL\n"
        f"ssl.keystore.key={key}\nssl.keystore.certificate.chain={chain}\nssl.key.password=hidden\n"
    )["KAFKA"].security.tls
    assert tls is not None
    assert tls.files.key_store == (
        f"-----BEGIN PRIVATE KEY-----\n{'A' * 64}\n{'A' * 36}\n-----END PRIVATE KEY-----\n",
        f"-----BEGIN CERTIFICATE-----\n{'B' * 64}\n{'B' * 36}\n-----END CERTIFICATE-----\n",
    )


SASL = "listener.security.protocol.map=KAFKA:SASL_PLAINTEXT\n"
TLS = "listener.security.protocol.map=KAFKA:SSL\nssl.keystore.location=/k.pem\n"


@pytest.mark.hole("CVE-2023-25194", "CVE-2025-27817")
@pytest.mark.parametrize(
    ("lines", "words"),
    [
        (TLS + "ssl.keystore.key=-----BEGIN X-----A-----END X-----", "set either ssl.keystore.location or"),
        (SASL + "sasl.enabled.mechanisms=PLAIN\nsasl.plain.without.tls.enable=false", "PLAIN would send passwords"),
        (SASL + "sasl.oauthbearer.jwks.endpoint.url=ftp://example.org/keys", "must begin with https://"),
        (SASL + "sasl.jaas.config=com.sun.security.auth.module.JndiLoginModule required;", "runs no code"),
        (SASL + 'listener.name.kafka.plain.sasl.jaas.config=Module required user_ann="hidden"', "must have the form"),
        (SASL + "listener.name.kafka.plain.sasl.server.callback.handler.class=org.example.Ldap", "runs no code"),
        (SASL.replace("KAFKA", "GRPC") + "sasl.enabled.mechanisms=PLAIN", "PLAIN would send passwords"),
        (SASL + "sasl.oauthbearer.expected.audience=,", "must name an audience"),
        ("listener.security.protocol.map=GRPC:SSL\nssl.keystore.location=/k.pem", "other brokers use it, too"),
        (
            "listener.security.protocol.map=GRPC:SSL\nssl.keystore.location=/k.pem\nssl.client.auth=requested\n"
            "ssl.truststore.location=/ca.pem",
            "with gRPC, ssl.client.auth must be none or required",
        ),
    ],
)
def test_what_would_not_protect_or_not_work_is_refused(lines: str, words: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        config(lines + "\n")
    assert words in str(refused.value)
    assert "hidden" not in str(refused.value)


@pytest.mark.parametrize(
    ("key", "value", "right"),
    [
        ("ssl.enabled.protocols", "TLSv1.3", "TLSv1.2,TLSv1.3"),
        ("ssl.cipher.suites", "ECDHE-ECDSA-AES256-GCM-SHA384", ""),
    ],
)
def test_what_grpc_cannot_restrict_is_refused_until_the_file_says_so(key: str, value: str, right: str) -> None:
    lines = (
        "listener.security.protocol.map=GRPC:SASL_SSL,KAFKA:SASL_SSL\nssl.keystore.location=/k.pem\n"
        f"node.socket.dir=/s\n{key}={value}\n"
    )
    with pytest.raises(KafkaConfigurationError, match="has no effect with gRPC") as refused:
        config(lines)
    assert f"listener.name.grpc.{key}={right}" in str(refused.value)
    assert config(f"{lines}listener.name.grpc.{key}={right}\n").grpc_security.tls


FILE, KERBEROS = "java.security.auth.login.config", "com.sun.security.auth.module.Krb5LoginModule required;"
OAUTH = SASL + (
    "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.expected.audience=a\nsasl.oauthbearer.expected.issuer=i\n"
    "sasl.oauthbearer.jwks.endpoint.url=http://login.example.org\nlistener.name.kafka.oauthbearer.sasl.server.callback."
    "handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"
)


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        (
            SASL + "sasl.enabled.mechanisms=PLAIN",
            "KAFKA has no TLS, so everybody on the network can read the passwords",
        ),
        (OAUTH, "can read the tokens"),
        (OAUTH, "KAFKA reads the keys of tokens without TLS"),
        (TLS + "ssl.protocol=TLSv1.2", "no effect in Klamm: ssl.protocol"),
        (TLS + "ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1", "are not offered: TLSv1, TLSv1.1"),
        (TLS + "ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA", "not offered: TLS_RSA_WITH"),
        (TLS + "ssl.cipher.suites=TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384, which is stronger"),
        (SASL + "listener.name.outside.sasl.enabled.mechanisms=PLAIN", "there is no such listener"),
        (SASL + "listener.name.kafka.scram.sha.256.sasl.jaas.config=hidden", "no such listener or mechanism"),
        (TLS + "ssl.enabled.protocols=TLSv1.1", "are not offered: TLSv1.1"),
        (TLS + "ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA", "not offered: TLS_RSA_WITH"),
        (TLS + "ssl.client.auth=requested", "no client is asked for a certificate"),
        (SASL + "listener.name.kafka.max.conections=9", "did you mean 'max.connections'?"),
        (SASL + f"{FILE}=/missing\nlistener.name.kafka.plain.sasl.jaas.config={KERBEROS}", "/missing has no effect"),
        ("ssl.keystore.location=/k.pem", "has no effect, because of listener.security.protocol.map"),
        ("sasl.enabled.mechanisms=PLAIN", "has no effect, because of listener.security.protocol.map"),
        ("ssl.client.auth=required", "has no effect, because of listener.security.protocol.map"),
    ],
)
def test_what_kafka_starts_with_and_is_no_weaker_here_gets_a_warning(lines: str, words: str) -> None:
    remarks = "\n".join(config(lines + "\n").remarks)
    assert words in remarks and "hidden" not in remarks


@pytest.mark.parametrize(
    ("listeners", "more", "words"),
    [
        ("GRPC://127.0.0.1:1,KAFKA://localhost:2", "", []),
        ("GRPC://10.0.0.1:1,KAFKA://10.0.0.1:2", "", ["reaches GRPC or KAFKA needs no login", "can pose as a node"]),
        ("GRPC://127.0.0.1:1,KAFKA://10.0.0.1:2", TLS, ["reaches KAFKA needs no login, and can read, change"]),
        ("GRPC://127.0.0.1:1,KAFKA://10.0.0.1:2", f"authorizer.class.name={STANDARD_AUTHORIZER}", ["User:ANONYMOUS"]),
        ("GRPC://127.0.0.1:1,KAFKA://10.0.0.1:2,NODES://10.0.0.1:3", SASL, ["can pose as a node"]),
    ],
)
def test_the_status_says_what_is_open_to_the_network(listeners: str, more: str, words: list[str]) -> None:
    notes = config(f"listeners={listeners}\n{more}").openings.values()
    assert all(each in note for each, note in zip(words, notes, strict=True))


def test_plain_without_tls_has_no_warning_if_the_file_asks_for_it() -> None:
    lines = SASL + "sasl.enabled.mechanisms=PLAIN\nsasl.plain.without.tls.enable=true\n"
    sasl = listeners(lines)["KAFKA"].security.sasl
    assert sasl is not None and sasl.mechanisms == ("PLAIN",) and not config(lines).remarks


@pytest.mark.hole("24-token-without-tls")
def test_logins_over_grpc_without_tls_are_refused_unless_the_file_allows_them() -> None:
    lines = "listener.security.protocol.map=GRPC:SASL_PLAINTEXT\nnode.socket.dir=/s\n"
    with pytest.raises(KafkaConfigurationError, match="yields a token that is sent as it is"):
        config(lines)
    assert config(f"{lines}listener.name.grpc.sasl.plain.without.tls.enable=true\n").grpc_security.sasl


TOKENS = (
    "listener.security.protocol.map=KAFKA:SASL_SSL\nssl.keystore.location=/k.pem\n"
    "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=https://login.example.org/keys\n"
)


@pytest.mark.hole("18-foreign-token")
@pytest.mark.parametrize(
    ("given", "missing"),
    [
        ("", {"audience", "issuer"}),
        ("expected.audience= expected.issuer=", {"audience", "issuer"}),
        ("expected.audience=kafka", {"issuer"}),
        ("expected.issuer=us", {"audience"}),
        ("allow.unverified.audience=true", {"issuer"}),
        ("allow.unverified.issuer=true allow.unverified.audience=false", {"audience"}),
    ],
)
def test_tokens_need_an_expected_audience_and_issuer(given: str, missing: set[str]) -> None:
    security = listeners(TOKENS + "".join(f"sasl.oauthbearer.{line}\n" for line in given.split()))["KAFKA"].security
    assert security.sasl is not None and not security.sasl.mechanisms
    assert {claim for claim in ("audience", "issuer") if f"expected.{claim}" in security.closed[0]} == missing


UNSIGNED = (
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
)


@pytest.mark.parametrize(
    ("mechanisms", "more", "left", "words"),
    [
        ("PLAIN,OAUTHBEARER", SASL, ("PLAIN",), "set sasl.oauthbearer.jwks.endpoint.url"),
        ("PLAIN,OAUTHBEARER", OAUTH.replace("http://", "file:/"), ("PLAIN",), "set sasl.oauthbearer.jwks.endpoint.url"),
        ("OAUTHBEARER", OAUTH.rpartition("=")[0] + f"={UNSIGNED}", (), "unsigned tokens"),
        ("GSSAPI,SSL,PLAIN", f"{SASL}sasl.jaas.config={KERBEROS}", ("PLAIN",), "refuses logins by GSSAPI"),
        ("GSSAPI", SASL, (), "refuses all clients"),
    ],
)
def test_a_mechanism_that_cannot_work_is_closed(mechanisms: str, more: str, left: tuple[str, ...], words: str) -> None:
    lines = f"{more}\nsasl.enabled.mechanisms={mechanisms}\n"
    sasl = listeners(lines)["KAFKA"].security.sasl
    assert sasl is not None and (sasl.mechanisms, sasl.oauth) == (left, None)
    assert words in "".join(config(lines).remarks)
    with pytest.raises(KafkaConfigurationError, match=words):
        config(f"{lines}config.strict.enable=true")


@pytest.mark.job("slow")
@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ("listener.security.protocol.map=KAFKA:SSL", "set ssl.keystore.location"),
        (TLS + "ssl.client.auth=required", "set ssl.truststore.location"),
        (TLS + "ssl.cipher.suites=TLS_AES_256_GCM_SHA384\nssl.enabled.protocols=TLSv1.2", "only suites of TLSv1.3"),
    ],
)
def test_tls_that_cannot_work_asks_for_a_certificate_that_nobody_has(lines: str, words: str) -> None:
    tls = listeners(lines)["KAFKA"].security.tls
    assert tls is not None and (tls.files, tls.client_auth) == (stores_for_nobody(), ssl.CERT_REQUIRED)
    assert ServerContexts(tls.open(), tls.client_auth, tls.configure).newest().verify_mode is ssl.CERT_REQUIRED
    assert words in "".join(config(lines).remarks)


@pytest.mark.job("slow")
def test_a_listener_starts_with_expired_certificates_but_takes_no_more_of_them(tmp_path: Path) -> None:
    (store := tmp_path / "old.pem").write_bytes(CertificateAuthority.create("Old", 1e9, days=1).key_store)
    tls = listeners(f"{TLS}ssl.keystore.location={store}\nssl.truststore.location={store}")["KAFKA"].security.tls
    assert tls is not None and tls.open().current.expires_at_s < 1.1e9
    with pytest.raises(KafkaConfigurationError, match="has expired"):
        tls.open(replacing=tls.open())


@pytest.mark.parametrize("entry", ["User:a,User:b", "User:a, User:b", "user:a", "a", '"User:a"'])
def test_misread_access_settings_grant_nothing(entry: str) -> None:
    found = config(f'super.users={entry};User:CN=c,O=d\nallow.everyone.if.no.acl.found="true"')
    assert (found.authorization.super_users, found.authorization.allows_without_entries) == ({"User:CN=c,O=d"}, False)
    assert "grants nothing" in found.remarks[0] and "counts as false" in found.remarks[1]


@pytest.mark.parametrize("prefix", ["", "listener.name.kafka.", "listener.name.kafka.oauthbearer."])
def test_a_claim_goes_unchecked_only_on_request_and_with_a_warning(prefix: str) -> None:
    lines = f"{TOKENS}{prefix}sasl.oauthbearer.expected.issuer=us\n"
    lines += f"{prefix}sasl.oauthbearer.allow.unverified.audience=true\n"
    assert [remark for remark in config(lines).remarks if "any audience" in remark]
    assert not config(f"{lines}sasl.oauthbearer.expected.audience=kafka\n").remarks[len(config(TLS).remarks) :]


@pytest.mark.hole("CVE-2024-31141")
def test_a_placeholder_is_a_text_like_any_other() -> None:
    """CVE-2024-31141: placeholders in settings read files and variables of the server. Klamm fills in none."""
    found = config(TLS + "ssl.key.password=${env:PATH}\n")
    assert found.properties["ssl.key.password"] == "${env:PATH}"


@pytest.mark.parametrize(
    "name",
    [
        "ssl.truststore.certificates",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.location",
        "ssl.truststore.location",
    ],
)
def test_a_private_key_in_a_setting_that_others_can_read_is_refused_without_showing_it(name: str) -> None:
    """The files of `klamm certs` have both key and certificate, and are easily pasted in the wrong place."""
    with pytest.raises(KafkaConfigurationError, match=name) as refused:
        config(f"{name}=-----BEGIN PRIVATE KEY----- MIIEvQ== -----END PRIVATE KEY-----\n")
    assert "MIIEvQ" not in str(refused.value)


@pytest.mark.hole("CVE-2019-12399")
def test_secrets_are_shown_to_nobody() -> None:
    found = config(TLS + "ssl.key.password=hidden\n")
    assert "hidden" not in repr(found)
    described = ConfigDescriber(BrokerId(1), BROKER_DEFINITION, found.properties).describe(
        MetadataImage.empty(), CONFIG_RESOURCE_BROKER, "1"
    )
    assert not described.error and "hidden" not in repr(described)
    (password,) = [each for each in described.configs if each.name == "ssl.key.password"]
    assert (password.is_sensitive, password.type, password.value) == (True, "password", None)
    (http,) = [each for each in described.configs if each.name == "http.listener"]
    assert (http.type, http.value) == ("string", "127.0.0.1:9404")
