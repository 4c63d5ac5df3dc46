"""Kafka's config providers (KIP-297, KIP-421): a value may stand for a secret in a file or in the environment.

    config.providers=file
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
    ssl.key.password=${file:/etc/kafka/secrets.properties:key}

Where a provider has no value, Kafka leaves the placeholder, which can then become a password. Here that is an error.
"""

import os
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from ...proto.errors import KafkaConfigurationError
from .config_errors import ConfigErrors
from .config_file import read_config
from .node_config import parse_properties

PROVIDERS: Final = "config.providers"
_PLACEHOLDER: Final = re.compile(r"\$\{(?P<provider>[^}:]*):(?:(?P<path>[^}:]*):)?(?P<key>[^}]*)\}")


def with_provided_values(properties: Mapping[str, str], errors: ConfigErrors) -> dict[str, str]:
    """Returns the settings with their placeholders replaced, and without those of the providers themselves.

    A setting whose value cannot be had is left out, and gets an error in `errors`.
    """
    own = {name: value for name, value in properties.items() if f"{name}.".startswith(f"{PROVIDERS}.")}
    providers = {name.strip() for name in own.get(PROVIDERS, "").split(",")} - {""}

    def replace(placeholder: re.Match[str]) -> str:
        return _provide(placeholder, own) if placeholder["provider"] in providers else placeholder[0]

    resolved = {}
    for name, value in properties.items():
        if name in own:
            continue
        if any(placeholder["provider"] not in providers for placeholder in _PLACEHOLDER.finditer(value)):
            errors.remark(f"{name} is taken as it is written, because {PROVIDERS} lacks the provider that it names")
        try:
            resolved[name] = _PLACEHOLDER.sub(replace, value).strip()
        except KafkaConfigurationError as error:
            errors.add(f"{name}: {error}", name)
    return resolved


def _provide(placeholder: re.Match[str], settings: Mapping[str, str]) -> str:
    prefix = f"{PROVIDERS}.{placeholder['provider']}"
    # By the simple name, because Strimzi's provider for variables has another package.
    provider = _CLASSES.get(settings.get(f"{prefix}.class", "").rpartition(".")[2])
    if provider is None:
        raise KafkaConfigurationError(
            f"{prefix}.class must be one of {', '.join(_CLASSES)} in org.apache.kafka.common.config.provider"
        )
    parameters = {name.removeprefix(f"{prefix}.param."): value for name, value in settings.items()}
    value = provider(placeholder["path"] or "", placeholder["key"], parameters)
    if value is None:
        raise KafkaConfigurationError(f"there is no value for {placeholder[0]}")
    return value


def _from_file(path: str, key: str, parameters: Mapping[str, str]) -> str | None:
    return parse_properties(read_config(_allowed(Path(path), parameters))).get(key)


def _from_directory(path: str, key: str, parameters: Mapping[str, str]) -> str | None:
    return None if "/" in key else read_config(_allowed(Path(path, key), parameters))


def _from_environment(path: str, key: str, parameters: Mapping[str, str]) -> str | None:
    try:
        is_allowed = re.fullmatch(parameters.get("allowlist.pattern", ".*"), key) is not None
    except re.error as error:
        raise KafkaConfigurationError(f"allowlist.pattern of its provider is not valid: {error}") from None
    if not is_allowed:
        raise KafkaConfigurationError(f"allowlist.pattern of its provider does not allow {key}")
    return None if path else os.environ.get(key)


def _allowed(path: Path, parameters: Mapping[str, str]) -> Path:
    """Returns the path if the provider's allowed.paths permits it (KIP-993).

    Links are followed first, so that none leads out of the allowed paths.
    """
    allowed = [Path(part.strip()) for part in parameters.get("allowed.paths", "").split(",") if part.strip()]
    if allowed and not any(path.resolve().is_relative_to(folder.resolve()) for folder in allowed):
        raise KafkaConfigurationError(f"allowed.paths of its provider does not allow {path}")
    return path


_CLASSES: Final[Mapping[str, Callable[[str, str, Mapping[str, str]], str | None]]] = {
    "FileConfigProvider": _from_file,
    "DirectoryConfigProvider": _from_directory,
    "EnvVarConfigProvider": _from_environment,
}
