"""The settings for JAAS: `sasl.jaas.config`, and the file that Kafka gets as an option of Java."""

from collections.abc import Iterable
from typing import Final

from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from ..security.jaas import (
    OAUTH_MODULE,
    PLAIN_MODULE,
    SCRAM_MODULE,
    LoginModule,
    modules_text,
    parse_modules,
    parse_sections,
)

JAAS_CONFIG: Final = "sasl.jaas.config"
JAAS_FILE: Final = "java.security.auth.login.config"
_KERBEROS_MODULE: Final = "Krb5LoginModule"
_MODULES: Final = (PLAIN_MODULE, SCRAM_MODULE, OAUTH_MODULE, f"com.sun.security.auth.module.{_KERBEROS_MODULE}")
_SECTION: Final = "KafkaServer"


def parse_jaas(text: str) -> str:
    """Checks the value of `sasl.jaas.config`, and returns it."""
    if any(module.name not in _MODULES for module in parse_modules(text)):
        raise ValueError(
            f"Klamm runs no code that settings name; use `{SCRAM_MODULE} required;`, or Kafka's own module for PLAIN "
            "or OAUTHBEARER"
        )
    return text


def read_jaas_file(settings: dict[str, str], listeners: Iterable[str], remarks: list[str]) -> None:
    """Replaces the path of the file by a setting for each of these listeners, which use SASL.

    As in Kafka, a setting for one mechanism of a listener takes precedence over the file, and no other does.

    :raises KafkaConfigurationError: the file cannot be read, or is not valid
    """
    path = settings.pop(JAAS_FILE, "")
    names = [name.lower() for name in listeners]
    if not path or not names:
        return
    try:
        sections = parse_sections(read_text(path, KafkaConfigurationError))
        for name in names:
            if modules := sections.get(f"{name}.{_SECTION}") or sections.get(_SECTION):
                settings[f"listener.name.{name}.{JAAS_CONFIG}"] = _setting(modules)
    except OSError as error:
        own = [key for key in settings if key.endswith(JAAS_CONFIG)]
        if all(any(key.startswith(f"listener.name.{name}.") for key in own) for name in names):
            remarks.append(f"{JAAS_FILE}={path} has no effect: {error.strerror}")  # Kafka would not read it either
            return
        raise KafkaConfigurationError(
            f"{JAAS_FILE}={path}: {error.strerror}; provide it, or remove that option"
        ) from None
    except KafkaConfigurationError as error:
        raise KafkaConfigurationError(f"{JAAS_FILE}: {error}") from None
    except ValueError as error:
        raise KafkaConfigurationError(f"{JAAS_FILE}={path}: {error}") from None


def _setting(modules: Iterable[LoginModule]) -> str:
    """Returns the value of a JAAS setting with these modules.

    The module for Kerberos is left out: logins by GSSAPI are refused anyway.
    """
    text = modules_text(module for module in modules if not module.name.endswith(_KERBEROS_MODULE))
    if "${" in text:  # taken as it is, it would be a password that is easy to guess
        raise ValueError(f"Klamm fills in no properties of Java; write the values, or use providers in {JAAS_CONFIG}")
    return parse_jaas(text)
