"""The settings with which Kafka's clients and Klamm's own connect to a local cluster, under each library's names."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from .security_files import ADMIN, APP, MECHANISMS, authority_path, read_password, user_folder, write_private

if TYPE_CHECKING:
    from .layout import ClusterLayout

LOGIN_MECHANISMS: Final = (*MECHANISMS, "PLAIN")
REGISTRY_CLIENT: Final = "schema-registry"
"""The SchemaRegistryClient of confluent-kafka."""


@dataclass(frozen=True, slots=True)
class Login:
    """How a user logs in."""

    user: str
    password: str = field(repr=False)
    authority: Path  # PEM
    mechanism: str = MECHANISMS[0]


def client_settings(layout: ClusterLayout, client: str, login: Login | None) -> dict[str, Any]:
    """Returns the arguments for one library. Without a login, they are those for a plain cluster.

    :raises ValueError: there is no such client; names those that there are
    """
    if client not in _SETTINGS:
        raise ValueError(f"client {client!r} must be one of {', '.join(map(repr, _SETTINGS))}")
    return _SETTINGS[client](layout, login)


def _kafka_python(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    return {"bootstrap_servers": layout.kafka_bootstrap_servers, **_in_python(login)}


def _klamm(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    return {"bootstrap_servers": layout.bootstrap_servers, **_in_python(login)}


def _in_python(login: Login | None) -> dict[str, Any]:
    if login is None:
        return {}
    return {
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": login.mechanism,
        "sasl_plain_username": login.user,
        "sasl_plain_password": login.password,
        "ssl_cafile": str(login.authority),
    }


def _aiokafka(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    from ...transport.tls.trust import trusting_context  # imported here, because ssl would slow down every command

    settings = _kafka_python(layout, login)
    authority = settings.pop("ssl_cafile", None)
    return settings if authority is None else {**settings, "ssl_context": trusting_context(ca_file=authority)}


def _confluent_kafka(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    servers = {"bootstrap.servers": layout.kafka_bootstrap_servers}
    if login is None:
        return servers
    return {
        **servers,
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": login.mechanism,
        "sasl.username": login.user,
        "sasl.password": login.password,
        "ssl.ca.location": str(login.authority),
    }


def _java(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    servers = {"bootstrap.servers": layout.kafka_bootstrap_servers}
    if login is None:
        return servers
    module = "plain.PlainLoginModule" if login.mechanism == "PLAIN" else "scram.ScramLoginModule"
    return {
        **servers,
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": login.mechanism,
        "sasl.jaas.config": f"org.apache.kafka.common.security.{module} required "
        f"username={_quoted(login.user)} password={_quoted(login.password)};",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(login.authority),
    }


def _schema_registry(layout: ClusterLayout, login: Login | None) -> dict[str, Any]:
    if not layout.registries:
        raise ValueError("this cluster has no schema registry; create it with registry=True")
    url = {"url": ",".join(layout.registry_urls)}
    if login is None:
        return url
    return {**url, "basic.auth.user.info": f"{login.user}:{login.password}", "ssl.ca.location": str(login.authority)}


def _quoted(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'


_SETTINGS: Final[Mapping[str, Callable[[ClusterLayout, Login | None], dict[str, Any]]]] = {
    "kafka-python": _kafka_python,
    "aiokafka": _aiokafka,
    "confluent-kafka": _confluent_kafka,
    "java": _java,
    "klamm": _klamm,
    REGISTRY_CLIENT: _schema_registry,
}

FILES: Final[Mapping[str, str]] = {
    "confluent-kafka": "confluent-kafka, kcat",
    "java": "Java",
    "kafka-python": "kafka-python",
    "klamm": "Klamm",
}


def clients_with_files(layout: ClusterLayout) -> Mapping[str, str]:
    """Returns the clients that have a file of settings, and what to call them."""
    return {**FILES, REGISTRY_CLIENT: "SchemaRegistryClient"} if layout.registries else FILES


def settings_path(folder: Path, client: str, user: str = APP) -> Path:
    """Returns the file with the settings of a client."""
    return user_folder(folder, user) / f"{client}.properties"


def write_settings(layout: ClusterLayout) -> None:
    """Writes the files with the settings of both first users."""
    import javaproperties  # here, because it would slow down every command

    for user in (ADMIN, APP):
        login = Login(user, read_password(layout.folder, user), authority_path(layout.folder))
        for client in clients_with_files(layout):
            settings = client_settings(layout, client, login)
            if client == "klamm":
                del settings["bootstrap_servers"]  # which KLAMM_CLIENT_CONFIG does not take
            if client == "java":  # Java takes a backslash for an escape, and the file for Latin-1
                text = javaproperties.dumps(settings, timestamp=False)
            else:
                text = "".join(f"{key}={value}\n" for key, value in settings.items())
            write_private(settings_path(layout.folder, client, user), text)
