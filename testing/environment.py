"""The environment variables that point a program at a test's cluster, and away from every other one."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from ..deploy.machine.layout import ClusterLayout

KAFKA_PLACEHOLDER: Final = "{bootstrap_servers}"
GRPC_PLACEHOLDER: Final = "{grpc_bootstrap_servers}"
REGISTRY_PLACEHOLDER: Final = "{registry_url}"
LOGIN_VARIABLE: Final = "KLAMM_CLIENT_CONFIG"
USUAL_VARIABLES: Final = {
    "KAFKA_BOOTSTRAP_SERVERS": KAFKA_PLACEHOLDER,
    "KLAMM_BOOTSTRAP_SERVERS": GRPC_PLACEHOLDER,
    "KLAMM_TEST_SERVERS": GRPC_PLACEHOLDER,  # tells the task frameworks that a test may use this cluster
    "SCHEMA_REGISTRY_URL": REGISTRY_PLACEHOLDER,
    "KLAMM_REGISTRY_URL": REGISTRY_PLACEHOLDER,
}


class Addresses(NamedTuple):
    """The bootstrap servers for Kafka's clients and for Klamm's, and the URL of the schema registry, if any."""

    kafka: str
    grpc: str
    registry: str = ""


def variables_for(addresses: Addresses, templates: Mapping[str, str]) -> dict[str, str]:
    """Returns the usual variables and those of `templates`, with the addresses in place of the placeholders."""
    return {
        name: template.replace(KAFKA_PLACEHOLDER, addresses.kafka)
        .replace(GRPC_PLACEHOLDER, addresses.grpc)
        .replace(REGISTRY_PLACEHOLDER, addresses.registry)
        for name, template in {**USUAL_VARIABLES, **templates}.items()
        if addresses.registry or REGISTRY_PLACEHOLDER not in template
    }


def login_variables(layout: ClusterLayout) -> dict[str, str]:
    """Returns the variables for the login of Klamm's client. They name the user "app", or clear a login that is meant
    for another cluster.
    """
    from ..deploy.machine.client_settings import settings_path

    return {LOGIN_VARIABLE: str(settings_path(layout.folder, "klamm")) if layout.is_secure else ""}
