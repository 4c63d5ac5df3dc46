"""The addresses, the TLS settings and the login of a client, read from the properties of Kafka's Java client."""

import os
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from ..base.text_files import read_text
from ..client.config import parse_bootstrap_servers
from ..client.security import OAUTHBEARER, PROTOCOLS
from ..client.structs import BrokerAddress
from ..node.security.jaas import LoginModule, parse_modules, parse_sections
from ..node.settings.node_config import parse_properties
from ..proto.errors import KafkaConfigurationError

if TYPE_CHECKING:
    from ..transport.tls.certificates import TlsFiles

_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
_JAAS_FILE: Final = re.compile(r"-Djava\.security\.auth\.login\.config=(\S+)")


class Login(NamedTuple):
    """What a client logs in with. For OAUTHBEARER, `password` is the token, and `user` has the SASL extensions."""

    mechanism: str
    user: str
    password: str


def read_properties(path: Path | str | None) -> dict[str, str]:
    """Reads a client.properties, if one is named.

    :raises KafkaConfigurationError, OSError: it cannot be read
    """
    return parse_properties(read_text(path, KafkaConfigurationError)) if path else {}


@dataclass(frozen=True, slots=True)
class ClientSettings:
    """The bootstrap servers, and the client properties under their names in Java."""

    servers: tuple[BrokerAddress, ...]
    properties: Mapping[str, str] = field(repr=False)

    @classmethod
    def at(cls, servers: str, properties: Mapping[str, str] | None = None) -> ClientSettings:
        """Returns the settings for these bootstrap servers.

        :raises KafkaConfigurationError: `servers` is no list of HOST:PORT
        """
        addresses = (server.strip().rpartition("://")[2] for server in servers.split(","))  # PLAINTEXT://kafka:9092
        return cls(
            parse_bootstrap_servers(re.sub("^:", "localhost:", address) for address in addresses), properties or {}
        )

    def number(self, name: str, default: int) -> int:
        """Returns a property as an integer.

        :raises KafkaConfigurationError: it is none
        """
        text = self.properties.get(name, str(default))
        if not text.isdecimal():
            raise KafkaConfigurationError(f"{name}={text}: must be a whole number")
        return int(text)

    @property
    def protocol(self) -> str:
        """The security protocol.

        :raises KafkaConfigurationError: there is no such one
        """
        protocol = self.properties.get("security.protocol", "PLAINTEXT").upper()
        if protocol not in PROTOCOLS:
            raise KafkaConfigurationError(f"security.protocol={protocol}: must be one of {', '.join(PROTOCOLS)}")
        return protocol

    def tls(self) -> ssl.SSLContext | None:
        """Returns the TLS context, or None without TLS.

        :raises KafkaConfigurationError: a store cannot be used
        """
        if not self.protocol.endswith("SSL"):
            return None
        from ..transport.tls.certificates import Certificates
        from ..transport.tls.ssl_contexts import client_context

        context = client_context(Certificates(self.tls_files()))
        context.check_hostname = self.properties.get("ssl.endpoint.identification.algorithm") != ""
        return context

    def tls_files(self) -> TlsFiles:
        """Returns the stores, with their passwords."""
        from ..transport.tls.certificates import TlsFiles

        return TlsFiles(
            key_store=self._store("ssl.keystore.location", "ssl.keystore.key", "ssl.keystore.certificate.chain"),
            trust_store=self._store("ssl.truststore.location", "ssl.truststore.certificates"),
            key_password=self.properties.get("ssl.key.password"),
            key_store_password=self.properties.get("ssl.keystore.password"),
            trust_store_password=self.properties.get("ssl.truststore.password"),
        )

    def login(self) -> Login | None:
        """Returns the mechanism, the user and the password, or None without SASL.

        :raises KafkaConfigurationError: the mechanism is not known, or user or password
        """
        if not self.protocol.startswith("SASL"):
            return None
        mechanism = self.properties.get("sasl.mechanism", "GSSAPI")
        if mechanism not in _MECHANISMS:
            raise KafkaConfigurationError(f"sasl.mechanism={mechanism}: these tools know {', '.join(_MECHANISMS)}")
        options = next((module.options for module in self._login_modules()), {})
        if not {"username", "password"} <= options.keys():
            raise KafkaConfigurationError("sasl.jaas.config must have a username and a password")
        return Login(mechanism, options["username"], options["password"])

    def bearer_login(self) -> Login | None:
        """Gets a new token. Returns None unless the mechanism is OAUTHBEARER. See `bearer_token` for the errors."""
        if not self.protocol.startswith("SASL") or self.properties.get("sasl.mechanism") != OAUTHBEARER:
            return None
        from ..transport.tls.certificates import Certificates
        from .bearer_token import bearer_token

        options = next((module.options for module in self._login_modules()), {})
        named = {name.removeprefix("extension_"): value for name, value in options.items()}
        extensions = "".join(f"{name}={value}\1" for name, value in named.items() if name not in options)
        ca_pem = Certificates(self.tls_files()).current.trusted_pem if self.protocol.endswith("SSL") else None
        return Login(OAUTHBEARER, extensions, bearer_token(self.properties, options, ca_pem))

    def for_aiokafka(self) -> dict[str, Any]:
        """Returns the arguments that aiokafka's producer and consumer share."""
        arguments: dict[str, Any] = {
            "bootstrap_servers": [str(server) for server in self.servers],
            "security_protocol": self.protocol,
            "ssl_context": self.tls(),
        }
        if (login := self.login()) is not None:
            arguments.update(zip(("sasl_mechanism", "sasl_plain_username", "sasl_plain_password"), login, strict=True))
        return arguments

    def _store(self, location: str, *texts: str) -> list[Path | str]:
        if self.properties.get(location):
            return [Path(self.properties[location])]
        return [self.properties[name] for name in texts if self.properties.get(name)]

    def _login_modules(self) -> tuple[LoginModule, ...]:
        """Reads the JAAS configuration.

        As in Java, the property comes before the file that the variable KAFKA_OPTS names.
        """
        file = _JAAS_FILE.search(os.environ.get("KAFKA_OPTS", ""))
        text = (
            None
            if "sasl.jaas.config" in self.properties or file is None
            else read_text(file[1], KafkaConfigurationError)
        )
        try:
            if text is None:
                return parse_modules(self.properties.get("sasl.jaas.config", ""))
            return parse_sections(text).get("KafkaClient", ())
        except ValueError as error:
            raise KafkaConfigurationError(f"the JAAS configuration {error}") from None
