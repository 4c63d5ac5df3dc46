"""Translates the settings of a container that used to be a broker with ZooKeeper.

A single such broker becomes its own controller. Several must not, because each would be a cluster of its own, and none
of them is told where the others are. If their host names are numbered, they can find each other (`neighbours.py`).
Otherwise a broker is refused if anything shows that it is not the only or the first one.
"""

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ...controller.config import QUORUM_ID, VOTERS
from ...node.settings.kafka_properties import CONTROLLER_LISTENER

FOUND_PORT: Final = 9797
"""The port of voters that have found each other by name. It is an unusual one, because they do not know each other's
listeners.
"""
VOTERS_MAX: Final = 3
FOUND_QUORUM: Final = "zookeeper-"
"""The prefix of the name of a quorum whose voters have found each other by name."""
_CONNECT: Final = "zookeeper.connect"
_CONTROLLER_NAMES: Final = "controller.listener.names"
_OF_A_QUORUM: Final = ("process.roles", "controller.quorum.voters", "controller.quorum.bootstrap.servers")
_REPLICA_COUNTS: Final = (
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
)
_FIRST_IDS: Final = ("0", "1", "101", "1001")
_NUMBERED_HOST: Final = re.compile(r"://[a-z][\w-]*[0-9][.:]", re.IGNORECASE)
_PLACE_IN_A_ROW: Final = re.compile(r"(?![0-9a-f]{12}$)[a-z][a-z_-]*?(?:0*([0-9]+)|[_-]([b-f]))")
"""Such as kafka2 or kafka-b. The twelve digits that Docker makes up for a host name say nothing."""
_LATER_PLACE: Final = re.compile(r"(?=[a-z])([a-z]+[_-])*(two|three|second|third|(?:kafka|broker)?0?[23])([_-][a-z]+)*")
"""Such as kafka-two, second-broker or kafka-2-dev, but not the first number of an IP address."""
_POD: Final = re.compile(r"://([\w-]+-([0-9]+))\.[\w.-]+\.svc\b")
_IN_A_ROW: Final = re.compile(r"([a-z][a-z_-]*0*)([0-3])((?:\.[\w.-]+)?)", re.IGNORECASE)
WAY_OUT: Final = (
    "give each broker a KAFKA_BROKER_ID of its own, and all the same KAFKA_CONTROLLER_QUORUM_VOTERS with these ids and "
    "their host names, such as 1@kafka1:9292,2@kafka2:9292,3@kafka3:9292"
)


@dataclass(frozen=True, slots=True)
class Row:
    """The brokers whose host names differ from this one's by their number, if there are any: kafka1, kafka2, kafka3."""

    before: str
    after: str
    own: int
    id_offset: int  # a broker's id minus the number in its host name
    zookeeper: str
    size_min: int  # 1 if nothing shows that there are others

    @property
    def numbers(self) -> range:
        """Returns the numbers that the first three brokers may have."""
        return range(0 if self.id_offset >= 0 else 1, VOTERS_MAX + 1)

    def host(self, number: int) -> str:
        return f"{self.before}{number}{self.after}"

    def voters(self, numbers: Sequence[int]) -> str:
        """Returns the value of `controller.quorum.voters`."""
        return ",".join(f"{number + self.id_offset}@{self.host(number)}:{FOUND_PORT}" for number in numbers)

    def quorum_id(self, numbers: Sequence[int]) -> str:
        """Returns the quorum's name. It differs unless the controllers had the same ZooKeeper and have found the same
        voters.
        """
        digest = hashlib.sha256(f"{self.zookeeper} {self.voters(numbers)}".encode())
        return f"{FOUND_QUORUM}{digest.hexdigest()[:16]}"


def replace_zookeeper(
    settings: dict[str, str], hostname: str, remarks: list[str], find_voters: Callable[[Row], tuple[int, ...]]
) -> list[str]:
    """Names the quorum, if `find_voters` returns the numbers of its members.

    Otherwise, returns a refusal if this seems to be one of several brokers, and adds a remark if it seems alone.
    """
    if _CONNECT in settings and _CONTROLLER_NAMES not in settings:
        _remove_control_plane(settings)
    if _CONNECT not in settings or any(name in settings for name in _OF_A_QUORUM):
        return []
    signs = _signs_of_others(settings, hostname)
    row = _row(settings, has_others=bool(signs))
    if row is not None and (numbers := find_voters(row)):
        settings.pop("broker.id", None)
        settings.pop(_CONTROLLER_NAMES, None)  # it meant nothing without a quorum
        settings["node.id"] = str(row.own + row.id_offset)
        settings |= {VOTERS.name: row.voters(numbers), QUORUM_ID.name: row.quorum_id(numbers)}
        remarks.append(
            "these brokers take the place of their ZooKeeper; give further brokers the same list: "
            f"KAFKA_CONTROLLER_QUORUM_VOTERS={row.voters(numbers)}"
        )
        return []
    if not signs:
        remarks.append(f"this broker is a cluster of its own, without ZooKeeper; if there are others, {WAY_OUT}")
        return []
    return [
        f"{_CONNECT}: Klamm has controllers instead of ZooKeeper, and this seems to be one of several brokers "
        f"({', '.join(signs)}). For one cluster, {WAY_OUT}. If it is alone, set KAFKA_PROCESS_ROLES=broker,controller"
    ]


def _remove_control_plane(settings: dict[str, str]) -> None:
    """Removes the listener at which Kafka's controller called brokers (KIP-291). Its name could be mistaken for that of
    the quorum's listener.
    """
    if settings.get("control.plane.listener.name", "").upper() != CONTROLLER_LISTENER:
        return
    for key in settings.keys() & {"listeners", "advertised.listeners"}:
        parts = map(str.strip, settings[key].split(","))
        settings[key] = ",".join(part for part in parts if not part.upper().startswith(f"{CONTROLLER_LISTENER}://"))


def _row(settings: Mapping[str, str], *, has_others: bool) -> Row | None:
    """Returns the row of this broker, or None unless its host name has a number that corresponds to its id."""
    listener = settings.get("inter.broker.listener.name") or settings.get("security.inter.broker.protocol", "PLAINTEXT")
    advertised = re.findall(r"([\w-]+)://([^:,]*)", settings.get("advertised.listeners", ""))
    place = _IN_A_ROW.fullmatch(next((host for name, host in advertised if name.upper() == listener.upper()), ""))
    broker_id = settings.get("broker.id") or settings.get("node.id", "-1")
    if place is None or not (broker_id == "-1" or broker_id.isdecimal()):
        return None
    own = int(place[2])
    id_offset = 0 if broker_id == "-1" else int(broker_id) - own
    if id_offset % 100 not in (99, 0, 1):
        return None
    counts = [int(settings[name]) for name in _REPLICA_COUNTS if settings.get(name, "").isdecimal()]
    zookeeper = ",".join(sorted(map(str.strip, settings[_CONNECT].split(","))))
    return Row(place[1], place[3], own, id_offset, zookeeper, min(VOTERS_MAX, max([1 + has_others, *counts])))


def _signs_of_others(settings: Mapping[str, str], hostname: str) -> list[str]:
    signs = [f"{name}={settings[name]}" for name in _REPLICA_COUNTS if settings.get(name, "1") != "1"]
    # A StatefulSet counts from 0, whatever the ids are.
    if pod := _POD.search(settings.get("advertised.listeners", "")):
        return signs if pod[2] == "0" else [*signs, f"the host name {pod[1]}"]
    broker_id = settings.get("broker.id") or settings.get("node.id", "-1")
    if broker_id == "-1":  # ZooKeeper chose the ids, so only their names tell the brokers apart
        hosts = (*re.findall(r"://([^:,]+)", settings.get("advertised.listeners", "")), hostname)
        return signs + [f"the host name {host}" for host in hosts if _is_not_the_first(host)][:1]
    # Beside a broker 0 there may be a broker 1, which cannot tell that it is the second.
    is_one_of_a_row = broker_id == "0" and _NUMBERED_HOST.search(settings.get("advertised.listeners", "")) is not None
    if broker_id not in _FIRST_IDS or is_one_of_a_row:
        signs.append(f"broker.id={broker_id}")
    return signs


def _is_not_the_first(host: str) -> bool:
    """Returns True if the name shows that this is not the first broker.

    That includes the number 0, because broker 1 cannot tell that it is the second.
    """
    name = host.lower().partition(".")[0]
    place = _PLACE_IN_A_ROW.fullmatch(name)
    return (place is not None and place[1] not in _FIRST_IDS[1:]) or _LATER_PLACE.fullmatch(name) is not None
