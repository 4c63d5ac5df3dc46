"""The configuration file of a combined node: the settings of a broker and a controller in one file, as in Kafka.

`listeners` lists the listeners of both roles. A setting that only one role has goes to that role; others apply to both.
"""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ...broker.settings.config import BOOTSTRAP, BROKER_DEFINITION, BrokerConfig
from ...broker.workers.settings import check_ports
from ...cluster.topic_config import default_replication_factor
from ...controller.config import CONTROLLER_DEFINITION, LISTENER_NAME, VOTERS, ControllerConfig
from ...node.monitoring.config import MonitoringConfig
from ...node.security.authorization import UNAUTHENTICATED_NODES
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.config_file import read_properties
from ...node.settings.kafka_properties import from_kafka
from ...node.settings.node_config import (
    Address,
    ConfigDefinition,
    parse_properties,
    parse_voters,
    without_process_roles,
)
from ...node.settings.unknown_keys import declared_only
from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import BrokerId
from ...transport.node_network import NodeNetwork
from .single_node import SINGLE_NODE_REMARK, is_single_node_with_acls, needs_sockets, with_sockets

_DEFINITION: Final = ConfigDefinition(
    {**CONTROLLER_DEFINITION.keys, **BROKER_DEFINITION.keys}.values(), prefixes=BROKER_DEFINITION.prefixes
)

_REPLICATION_FACTORS: Final = (
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
)


@dataclass(frozen=True, slots=True)
class CombinedConfig:
    """The settings of both roles."""

    controller: ControllerConfig
    broker: BrokerConfig
    remarks: tuple[str, ...] = ()  # what the log should say about a file of Apache Kafka

    @property
    def node_id(self) -> BrokerId:
        """The node id, which both roles share."""
        return self.broker.node_id

    @property
    def network(self) -> NodeNetwork:
        """The network settings, which both roles share."""
        return self.broker.network

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """Where the two roles listen."""
        return (*self.controller.listen_addresses, *self.broker.listen_addresses)

    @property
    def monitoring(self) -> MonitoringConfig:
        """The monitoring settings, which both roles share."""
        return self.broker.monitoring

    @classmethod
    def load(cls, path: Path, errors: ConfigErrors | None = None) -> CombinedConfig:
        """Reads the file.

        :raises KafkaConfigurationError: it cannot be read, or something in it is not valid.
        """
        errors = errors or ConfigErrors()
        return cls.from_properties(read_properties(path, errors), errors)

    @classmethod
    def parse(cls, text: str) -> CombinedConfig:
        """Reads the text of a file.

        :raises KafkaConfigurationError: something in it is not valid.
        """
        return cls.from_properties(parse_properties(text))

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], errors: ConfigErrors | None = None) -> CombinedConfig:
        """Reads the settings of a file. `errors` holds the mistakes that were found while it was parsed.

        :raises KafkaConfigurationError: something in them is not valid; names all of it
        """
        errors = errors or ConfigErrors()
        if is_single_node_with_acls(properties):
            as_written = cls._from_properties({**properties, UNAUTHENTICATED_NODES.name: "true"}, deepcopy(errors))
            if needs_sockets(as_written.controller, as_written.broker):
                properties = with_sockets(properties, as_written.controller.metadata_log_dir)
                errors.remark(SINGLE_NODE_REMARK)
        return cls._from_properties(properties, errors)

    @classmethod
    def _from_properties(cls, properties: Mapping[str, str], errors: ConfigErrors) -> CombinedConfig:
        roles = frozenset({"broker", "controller"})
        translation = from_kafka(without_process_roles(properties, "klamm.deploy.node"), roles, errors)
        properties = declared_only(translation.properties, _DEFINITION, errors)
        remarks = (*translation.remarks, *errors.take_remarks())
        if VOTERS.name in properties:
            properties = {**_replication_defaults(properties[VOTERS.name]), **properties}
        of_controller = _of(CONTROLLER_DEFINITION, properties, for_controller=True)
        controller = errors.result(lambda: ControllerConfig.from_properties(of_controller, errors))
        of_broker = _of(BROKER_DEFINITION, properties, for_controller=False)
        if VOTERS.name in errors.faulty or not {VOTERS.name, BOOTSTRAP.name} & set(properties):
            errors.faulty.add(BOOTSTRAP.name)
        elif VOTERS.name in properties:
            voters = parse_voters(properties[VOTERS.name]).values()
            of_broker.setdefault(BOOTSTRAP.name, ",".join(map(str, voters)))
        broker = errors.result(lambda: BrokerConfig.from_properties(of_broker, errors))
        errors.check()
        of_node = {"process.roles": "broker,controller", "metadata.log.dir": str(controller.metadata_log_dir)}
        broker = replace(broker, written={**translation.written, **of_node})
        config = cls(controller, broker, tuple(dict.fromkeys((*remarks, *controller.remarks, *broker.remarks))))
        if controller.metadata_log_dir.resolve() in (log_dir.resolve() for log_dir in broker.log_dirs):
            raise KafkaConfigurationError(
                f"metadata.log.dir={controller.metadata_log_dir}: must not be the directory in log.dirs; it can be a "
                f"subdirectory of it, such as {controller.metadata_log_dir / 'metadata'}"
            )
        check_ports(len(broker.worker_ids) + 1, broker.ports, {LISTENER_NAME: controller.listen.port})
        return config


def _replication_defaults(voters: str) -> dict[str, str]:
    """Returns the replication factors for a file that sets none: the number of voters, up to three.

    The number of registered brokers would be too small while a node is late at the first start. A single voter cannot
    be late, and a factor of 1 would keep replicas off the brokers that join it.
    """
    try:
        factor = default_replication_factor(len(parse_voters(voters)))
    except ValueError:  # the controller's settings report that
        return {}
    return dict.fromkeys(_REPLICATION_FACTORS, str(factor)) if factor > 1 else {}


def _of(definition: ConfigDefinition, properties: Mapping[str, str], *, for_controller: bool) -> dict[str, str]:
    known = {name: value for name, value in properties.items() if definition.knows(name)}
    if "listeners" in known:
        listeners = [listener.strip() for listener in known.pop("listeners").split(",")]
        own = [listener for listener in listeners if _is_controllers(listener) is for_controller]
        if own:
            known["listeners"] = ",".join(own)
    return known


def _is_controllers(listener: str) -> bool:
    return listener.partition("://")[0].upper() == LISTENER_NAME
