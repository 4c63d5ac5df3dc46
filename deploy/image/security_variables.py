"""Translates the variables for TLS and SASL that are not Kafka settings, but belong to one of its images.

    Apache, Confluent   KAFKA_SSL_*_FILENAME and KAFKA_SSL_*_CREDENTIALS name files in /etc/kafka/secrets
    all of them         KAFKA_OPTS names the JAAS file
    Bitnami             KAFKA_TLS_*, KAFKA_CERTIFICATE_PASSWORD, and users with their passwords

A setting that is given directly takes precedence over what Bitnami's variables would make.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ...cluster.security.scram_credential import ScramMechanism
from ...node.security.jaas import modules_text, plain_module
from ...node.settings.jaas_keys import JAAS_CONFIG, JAAS_FILE
from ...node.settings.kafka_names import PROTOCOL_MAP
from ...node.settings.kafka_properties import CONTROLLER_LISTENER
from ...proto.errors import KafkaConfigurationError
from .other_images import is_for_apaches_image

SECRETS_FOLDER: Final = "/etc/kafka/secrets"
_STORES: Final = {"KEYSTORE": "ssl.keystore.location", "TRUSTSTORE": "ssl.truststore.location"}
_PASSWORDS: Final = {
    "KEY": "ssl.key.password",
    "KEYSTORE": "ssl.keystore.password",
    "TRUSTSTORE": "ssl.truststore.password",
}
_OF_CONFLUENT: Final = re.compile(r"KAFKA_SSL_((KEY|TRUST)STORE_(FILENAME|CREDENTIALS)|KEY_CREDENTIALS)")
_JAAS_OPTION: Final = re.compile(rf"""["']?-D{re.escape(JAAS_FILE)}==?["']?(?:file:)?([^\s"']+)["']?""")
_OPTIONS: Final = ("KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS")

_OF_BITNAMI: Final = re.compile(
    r"KAFKA_(TLS_(TYPE|TRUSTSTORE_FILE|(\w+_)?CLIENT_AUTH)|CERTIFICATE_PASSWORD|CLIENT_(USERS|PASSWORDS)"
    r"|(INTER_BROKER|CONTROLLER)_(USER|PASSWORD))(_FILE)?"
)
_BITNAMIS_LISTENERS: Final = ("KAFKA_CFG_LISTENERS", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP")
_OLDER_NAMES: Final = {
    f"KAFKA_{who}_{what}": f"KAFKA_CLIENT_{what}S" for who in ("BROKER", "CLIENT") for what in ("USER", "PASSWORD")
}
_BITNAMI_FOLDERS: Final = ("/bitnami/kafka/config", "/opt/bitnami/kafka/config")
_BITNAMI_PASSWORD: Final = "bitnami"
_ALLOW_DEFAULT: Final = "KLAMM_ALLOW_DEFAULT_PASSWORDS"
_KNOWN_TO_OLD_IMAGES: Final = frozenset({"INTERNAL", "CLIENT", "EXTERNAL"})
"""Bitnami's images for ZooKeeper gave their defaults only to these listeners. The later ones give them to all."""
_MECHANISMS: Final = "sasl.enabled.mechanisms"


class Files(NamedTuple):
    """The files of the container."""

    read: Callable[[str], str]  # the text, or "" if there is no such file
    exists: Callable[[str], bool]


@dataclass(frozen=True, slots=True)
class FirstUser:
    """A SCRAM user that a new cluster starts with."""

    name: str
    mechanism: ScramMechanism
    password: str = field(repr=False)


def without_security_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that `translate_security` does not use."""
    is_bitnamis = _is_for_bitnami(environment)
    environment = _with_newer_names(environment)
    return {
        name: _JAAS_OPTION.sub("", value) if name in _OPTIONS else value
        for name, value in environment.items()
        if not (_OF_CONFLUENT.fullmatch(name) or (is_bitnamis and _OF_BITNAMI.fullmatch(name)))
    }


def translate_security(
    settings: dict[str, str], environment: Mapping[str, str], files: Files, remarks: list[str]
) -> tuple[FirstUser, ...]:
    """Adds the settings that these variables stand for. Returns the users with whom a new cluster begins.

    :raises KafkaConfigurationError: there are not as many passwords as users
    """
    for store, key in _STORES.items():
        if name := environment.get(f"KAFKA_SSL_{store}_FILENAME", "").strip():
            settings.setdefault(key, f"{SECRETS_FOLDER}/{name}")
    for store, key in _PASSWORDS.items():
        if name := environment.get(f"KAFKA_SSL_{store}_CREDENTIALS", "").strip():
            settings.setdefault(key, files.read(f"{SECRETS_FOLDER}/{name}").strip())
    if path := jaas_file_in(environment, _OPTIONS):
        settings.setdefault(JAAS_FILE, path)
    if not _is_for_bitnami(environment):
        return ()
    bitnami = _Bitnami(settings, _with_newer_names(environment), files, remarks)
    bitnami.translate_tls()
    return bitnami.translate_sasl()


def jaas_file_in(environment: Mapping[str, str], names: Sequence[str]) -> str | None:
    """Returns the JAAS file that these variables give to Java. The first of them takes precedence."""
    paths: list[str] = _JAAS_OPTION.findall(" ".join(environment.get(name, "") for name in reversed(names)))
    return paths[-1] if paths else None


def _with_newer_names(environment: Mapping[str, str]) -> Mapping[str, str]:
    """Renames the variables of Bitnami's older images, which had a single client. In files for other images these names
    may mean something else.
    """
    if environment.keys().isdisjoint(_BITNAMIS_LISTENERS):
        return environment
    renamed = {newer: environment[older] for older, newer in _OLDER_NAMES.items() if older in environment}
    return renamed | {name: value for name, value in environment.items() if name not in _OLDER_NAMES}


def _is_for_bitnami(environment: Mapping[str, str]) -> bool:
    has_its_variables = any(name in _BITNAMIS_LISTENERS or _OF_BITNAMI.fullmatch(name) for name in environment)
    return has_its_variables and not is_for_apaches_image(environment)


class _Bitnami:
    """Does what the scripts in Bitnami's image do."""

    def __init__(
        self, settings: dict[str, str], environment: Mapping[str, str], files: Files, remarks: list[str]
    ) -> None:
        self._settings = settings
        self._environment = environment
        self._files = files
        self._remarks = remarks
        pairs = [part.upper().partition(":") for part in settings.get(PROTOCOL_MAP, "").split(",")]
        mapped = {name.strip(): protocol.strip() for name, _, protocol in pairs}
        listeners = settings.get("listeners") or settings.get("advertised.listeners", "")
        names = [part.partition("://")[0].strip().upper() for part in listeners.split(",")]
        self._controller = settings.get("controller.listener.names", CONTROLLER_LISTENER).split(",")[0].strip().upper()
        self._protocols = {name: mapped.get(name, name) for name in (*names, self._controller)}
        # A file that may be meant for another image gets no defaults, because that image has none.
        self._has_default_password = not environment.keys().isdisjoint(_BITNAMIS_LISTENERS)

    def translate_tls(self) -> None:
        """Finds the stores in its folder for certificates."""
        listeners = [name for name, protocol in self._protocols.items() if protocol.endswith("SSL")]
        if not listeners:
            return
        settings = self._settings
        ending = "pem" if self._variable("TLS_TYPE").upper() == "PEM" else "jks"
        key_store = self._path(f"certs/kafka.keystore.{ending}")
        if key_store and settings.keys().isdisjoint({"ssl.keystore.location", "ssl.keystore.key"}):
            if ending == "pem":
                settings["ssl.keystore.certificate.chain"] = self._files.read(key_store)
                settings["ssl.keystore.key"] = self._files.read(key_store.removesuffix("pem") + "key")
            else:
                settings["ssl.keystore.location"] = key_store
        trust_store = self._variable("TLS_TRUSTSTORE_FILE") or self._path(f"certs/kafka.truststore.{ending}")
        if trust_store and "ssl.truststore.certificates" not in settings:
            settings.setdefault("ssl.truststore.location", trust_store)
        for key in _PASSWORDS.values() if (password := self._variable("CERTIFICATE_PASSWORD")) else ():
            settings.setdefault(key, password)
        client_auth = self._variable("TLS_CLIENT_AUTH")
        if not client_auth and "ssl.client.auth" not in settings and self._may_lack_defaults(listeners):
            self._remarks.append(
                "clients with TLS need a certificate, as in Bitnami's later images; if yours have none, set "
                "KAFKA_TLS_CLIENT_AUTH=none"
            )
        settings.setdefault("ssl.client.auth", client_auth or "required")
        for name in listeners:
            if client_auth := self._variable(f"TLS_{name}_CLIENT_AUTH"):
                settings.setdefault(f"listener.name.{name.lower()}.ssl.client.auth", client_auth)

    def translate_sasl(self) -> tuple[FirstUser, ...]:
        """Gives each listener its users for PLAIN, and returns those for SCRAM."""
        settings = self._settings
        listeners = [name for name, protocol in self._protocols.items() if protocol.startswith("SASL")]
        if not listeners:
            return ()
        mechanisms = settings.setdefault(_MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
        if path := self._path("kafka_jaas.conf"):
            settings.setdefault(JAAS_FILE, path)
        if self._has_default_password and self._may_lack_defaults(listeners):
            self._has_default_password = False
            if JAAS_FILE not in settings and not self._variable("CLIENT_PASSWORDS"):
                self._remarks.append("KAFKA_CLIENT_PASSWORDS is not set, and Bitnami's default user is not created")
        clients = self._users("CLIENT_USERS", "CLIENT_PASSWORDS", "user")
        between_brokers = settings.get("inter.broker.listener.name") or settings.get(
            "security.inter.broker.protocol", ""
        )
        brokers: dict[str, str] = {}
        for name in listeners:
            own: dict[str, str] = {}
            if name == self._controller:
                own = self._users("CONTROLLER_USER", "CONTROLLER_PASSWORD", "controller_user")
            elif name == between_brokers.upper():
                own = brokers = self._users("INTER_BROKER_USER", "INTER_BROKER_PASSWORD", "user")
            login = next(({"username": user, "password": password} for user, password in own.items()), {})
            module = plain_module(own if name == self._controller else clients | own, **login)
            settings.setdefault(f"listener.name.{name.lower()}.{JAAS_CONFIG}", modules_text([module]))
        has_scram = settings.get("sasl.mechanism.inter.broker.protocol", "").startswith("SCRAM")
        users = clients | (brokers if has_scram else {})
        return tuple(
            FirstUser(name, mechanism, password)
            for mechanism in ScramMechanism
            if mechanism.sasl_name in mechanisms
            for name, password in users.items()
        )

    def _may_lack_defaults(self, listeners: list[str]) -> bool:
        """Returns True if it depends on the unknown version of Bitnami's image whether the defaults apply.

        The stricter behavior is then chosen.
        """
        return "zookeeper.connect" in self._settings and _KNOWN_TO_OLD_IMAGES.isdisjoint(listeners)

    def _users(self, names_variable: str, passwords_variable: str, default_name: str) -> dict[str, str]:
        user = self._variable(names_variable) or default_name
        passwords = self._variable(passwords_variable)
        if not passwords:
            if not self._has_default_password:
                return {}
            if self._environment.get(_ALLOW_DEFAULT, "").strip().lower() not in ("true", "yes", "1"):
                self._remarks.append(
                    f"KAFKA_{passwords_variable} is not set, so it gives {user} no login; set it, or set "
                    f"{_ALLOW_DEFAULT}=true for Bitnami's default password, which everybody knows"
                )
                return {}
            passwords = _BITNAMI_PASSWORD
            self._remarks.append(
                f"KAFKA_{passwords_variable} is not set, so everybody knows it: {user} has Bitnami's default"
            )
        texts = (user, passwords)
        names, secrets = (re.findall(r"[^\s,;]+", text) if names_variable.endswith("S") else [text] for text in texts)
        if len(names) != len(secrets):
            raise KafkaConfigurationError(f"KAFKA_{passwords_variable} needs one for each of KAFKA_{names_variable}")
        return dict(zip(names, secrets, strict=True))

    def _variable(self, name: str) -> str:
        """Returns a variable's value. It can also come from a file, whose path is in the variable with the suffix
        _FILE.
        """
        path = self._environment.get(f"KAFKA_{name}_FILE")
        value = (self._files.read(path) if path else "") or self._environment.get(f"KAFKA_{name}", "")
        if path and not value.strip():
            raise KafkaConfigurationError(f"KAFKA_{name}_FILE={path}: the file is missing or empty")
        return value.strip()

    def _path(self, name: str) -> str | None:
        return next(filter(self._files.exists, (f"{folder}/{name}" for folder in _BITNAMI_FOLDERS)), None)
