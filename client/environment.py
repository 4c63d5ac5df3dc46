"""Which cluster and which schema registry the environment names. The command and `klamm.tables` share these rules."""

import os
import re
from pathlib import Path
from typing import Final

from ..base.text_files import Setting, parse_settings, read_text
from ..proto.errors import KafkaConfigurationError

BOOTSTRAP_SERVERS_VARIABLE: Final = "KLAMM_BOOTSTRAP_SERVERS"
REGISTRY_VARIABLE: Final = "KLAMM_REGISTRY_URL"
REGISTRY_KEY: Final = "registry_url"
TEST_SERVERS_VARIABLE: Final = "KLAMM_TEST_SERVERS"
_OTHER_NAMES: Final = {
    "sasl_password": "sasl_plain_password",
    "sasl_username": "sasl_plain_username",
    "ssl_ca_location": "ssl_cafile",
    "ssl_certificate_location": "ssl_certfile",
    "ssl_key_location": "ssl_keyfile",
    "ssl_key_password": "ssl_password",
}
PASSWORD_FILE_KEY: Final = "sasl_password_file"

_servers_of_kits: Final[set[str]] = set()


def choose_for_tests(servers: str) -> None:
    """Notes that a test in this process has started a kit with these servers."""
    _servers_of_kits.add(servers)


def is_chosen_for_tests(servers: str) -> bool:
    """Returns True if the servers belong to a kit of this process, or to the cluster in KLAMM_TEST_SERVERS."""
    chosen = [os.environ.get(TEST_SERVERS_VARIABLE, ""), *_servers_of_kits]
    return share_a_broker(servers, ",".join(chosen))


def registry_in_variable(servers: str | None) -> str | None:
    """Returns KLAMM_REGISTRY_URL. It belongs with KLAMM_BOOTSTRAP_SERVERS, so it is ignored for another cluster."""
    beside = os.environ.get(BOOTSTRAP_SERVERS_VARIABLE)
    if servers is not None and beside and not share_a_broker(servers, beside):
        return None
    return os.environ.get(REGISTRY_VARIABLE) or None


def registry_url_in(path: Path) -> str | None:
    """Returns the schema registry that a profile, or another file for KLAMM_CLIENT_CONFIG, names for its login."""
    return value_in(path, REGISTRY_KEY)


def value_in(path: Path, wanted: str) -> str | None:
    """Returns the value of a key in such a file.

    :raises OSError, KafkaConfigurationError: it cannot be read, is not UTF-8, or has a key twice
    """
    line = lines_by_argument(path).get(argument_name(wanted))
    return None if line is None else line.value or None


def argument_name(key: str) -> str:
    """Returns the argument that a key in a file stands for.

    The key may have dots, or be that of kcat and confluent-kafka.
    """
    name = key.replace(".", "_")
    return _OTHER_NAMES.get(name, name)


def lines_by_argument(path: Path) -> dict[str, Setting]:
    """Returns the lines of a profile, or of another file for KLAMM_CLIENT_CONFIG, by the arguments that they set.

    :raises OSError: it cannot be read
    :raises KafkaConfigurationError: it is not UTF-8, or sets an argument twice. The address of one cluster could then
        get the password of another.
    """
    lines: dict[str, Setting] = {}
    for line in parse_settings(read_text(path, KafkaConfigurationError)):
        name = argument_name(line.key)
        first = lines.setdefault("sasl_plain_password" if name == PASSWORD_FILE_KEY else name, line)
        if first is not line:
            # A line without an equals sign may be a password, so no key is quoted.
            raise KafkaConfigurationError(
                f"{path}: lines {first.line_number} and {line.line_number} set the same key; keep only one of them"
            )
    return lines


def share_a_broker(servers: str, other_servers: str) -> bool:
    """Returns True if two lists of servers have an address in common.

    The clusters are not contacted, because they may be down.
    """
    return not _addresses(servers).isdisjoint(_addresses(other_servers))


def _addresses(servers: str) -> set[str]:
    addresses = servers.lower().split(",")
    return {re.sub("^localhost:", "127.0.0.1:", address.strip()) for address in addresses if address.strip()}
