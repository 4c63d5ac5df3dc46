"""Reports the nodes whose settings disagree about what is deleted, or about who gets in. Pure.

The active controller compares what the registered brokers have published, so it also names a broker that is stopped.
Only the active controller's file is in the metadata, so each controller compares its own file with what is there.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from ..cluster.deleting_settings import DELETING_SETTINGS, safest_of_files
from ..cluster.image import MetadataImage
from ..cluster.records import CONTROLLER_FILE_NAME, PROTECTIONS_NAME
from ..node.problems import Finding
from ..node.settings.cluster_wide import DELETE_TOPIC_ENABLE, MIN_INSYNC_REPLICAS, UNCLEAN_ELECTION_ENABLE
from ..node.settings.compared import (
    ACCESS,
    CHECKS_ACLS,
    DATA,
    DEFAULT_ATTEMPTS,
    DENIES_WITHOUT_ACL,
    IDENTIFIES_NODES,
    PROTECTION,
    REQUIRES_LOGINS,
    REQUIRES_TLS,
)
from ..proto.identifiers import NONE_ID, BrokerId
from ..proto.problems_pb2 import ProblemKind

type _Finding = tuple[ProblemKind.ValueType, int, str]
"""The kind of problem, the broker that it is about (-1 for this controller), and one phrase of its message."""

_PHRASES_SHOWN: Final = 4
_NOT_SET: Final = "not set"
_OPTIONAL_LINES: Final = (MIN_INSYNC_REPLICAS, DELETE_TOPIC_ENABLE, UNCLEAN_ELECTION_ENABLE)
"""The cluster-wide settings that can cost data, and that a node publishes only if its file has them."""
_PROTECTIONS: Final = {
    CHECKS_ACLS: "check ACLs (authorizer.class.name)",
    DENIES_WITHOUT_ACL: "deny what no ACL allows (allow.everyone.if.no.acl.found)",
    REQUIRES_LOGINS: "require a login at {listener} (listener.security.protocol.map)",
    REQUIRES_TLS: "require TLS at {listener} (listener.security.protocol.map)",
    IDENTIFIES_NODES: "make other nodes prove who they are (listener.name.nodes.*)",
}
_MESSAGES: Final = {
    ProblemKind.RETENTION_DIFFERS: (
        "The nodes disagree about what may be deleted. Here, {phrases}. Give all of them the same values and restart "
        "them, or unregister a broker that is gone for good."
    ),
    ProblemKind.SECURITY_DIFFERS: (
        "The nodes disagree about who gets in: {phrases}. Give all of them the same settings, and restart them."
    ),
    ProblemKind.SECURITY_WEAKENED: (
        "This broker is less secure than the others: {phrases}. Correct its settings, and restart it. If you want "
        "this change, make it on the other brokers too."
    ),
}


class Disagreements:
    """One controller's check. Its work depends on the number of brokers, and not of partitions."""

    def __init__(self, own_file: Mapping[str, str], own_access: Mapping[str, str]) -> None:
        """Creates the check.

        :param own_file: what this controller publishes when it is active
        :param own_access: its entries about ACLs; empty if a broker in the same process has published them
        """
        self._own_file = own_file
        self._own_access = own_access
        self._seen = MetadataImage.empty()
        self._was_active = False
        self._findings: list[Finding] = []

    def check(self, image: MetadataImage, *, is_active: bool) -> list[Finding]:
        """Finds what disagrees in these metadata."""
        is_same = image.configs is self._seen.configs and image.brokers is self._seen.brokers
        if is_same and is_active == self._was_active:
            return self._findings
        self._seen = image
        self._was_active = is_active

        files = _broker_files(image)
        findings = list(self._of_this_controller(image, files, is_active))
        if is_active:
            findings += [*_deleting(image, files), *_unpublished(image, files), *_data(files), *_access(image, files)]
        phrases: dict[tuple[ProblemKind.ValueType, int], list[str]] = defaultdict(list)
        for kind, broker_id, phrase in findings:
            phrases[kind, broker_id].append(phrase)

        self._findings = [
            Finding(kind, _MESSAGES[kind].format(phrases=_some_of(of_node)), broker_id=broker_id)
            for (kind, broker_id), of_node in phrases.items()
        ]
        return self._findings

    def _of_this_controller(
        self, image: MetadataImage, files: Mapping[BrokerId, Mapping[str, str]], is_active: bool
    ) -> Iterator[_Finding]:
        active_file = image.file_settings(CONTROLLER_FILE_NAME)
        if active_file and not is_active:
            for name in (*_OPTIONAL_LINES, *(name for name in self._own_file if name.startswith(DATA))):
                own = self._own_file.get(name, _NOT_SET)
                active = active_file.get(name, _NOT_SET)
                if own != active:
                    phrase = f"{name.removeprefix(DATA)} is {own}, but {active} on the last elected controller"
                    yield ProblemKind.RETENTION_DIFFERS, NONE_ID, phrase
        for name, text in self._own_access.items():
            of_brokers = {file[name] for file in files.values() if name in file}
            is_weaker = text == "false" and "true" in of_brokers
            if is_weaker or (of_brokers and text not in of_brokers):
                yield ProblemKind.SECURITY_DIFFERS, NONE_ID, f"{_access_phrase(name, text)}, unlike the brokers"


def _broker_files(image: MetadataImage) -> dict[BrokerId, Mapping[str, str]]:
    """Returns the entries of each registered broker that has published some."""
    files = {broker_id: image.file_settings(str(broker_id)) for broker_id in sorted(image.brokers)}
    return {broker_id: file for broker_id, file in files.items() if file}


def _deleting(image: MetadataImage, files: Mapping[BrokerId, Mapping[str, str]]) -> Iterator[_Finding]:
    in_force = image.deleting_settings()
    for name in DELETING_SETTINGS:
        values = image.deleting_values(name)
        texts = {broker_id: text for broker_id, text in values.items() if image.node_of(broker_id) in files}
        if len(set(texts.values())) <= 1:
            continue
        for broker_id, text in texts.items():
            source = " (a dynamic setting)" if name in image.broker_overrides(broker_id) else ""
            effect = "which is in force" if text == in_force[name] else f"but {_shown(in_force[name])} is in force"
            yield ProblemKind.RETENTION_DIFFERS, broker_id, f"{name} is {_shown(text)}{source}, {effect}"


def _unpublished(image: MetadataImage, files: Mapping[BrokerId, Mapping[str, str]]) -> Iterator[_Finding]:
    """Names the brokers for whose unknown settings everything is kept (decisions/file_settings.py)."""
    if safest_of_files(list(files.values())) == safest_of_files([image.file_settings()]):
        return
    for broker in image.brokers.values():
        if broker.worker_of is None and broker.broker_id not in files:
            phrase = "the settings are not known until the broker starts, so the other brokers' files delete nothing"
            yield ProblemKind.RETENTION_DIFFERS, broker.broker_id, phrase


def _data(files: Mapping[BrokerId, Mapping[str, str]]) -> Iterator[_Finding]:
    for name in (*_OPTIONAL_LINES, *_names(files, DATA)):
        texts = {broker_id: file.get(name, _NOT_SET) for broker_id, file in files.items()}
        if name != DEFAULT_ATTEMPTS and len(set(texts.values())) > 1:
            for broker_id, text in texts.items():
                yield ProblemKind.RETENTION_DIFFERS, broker_id, f"{name.removeprefix(DATA)} is {text}"


def _access(image: MetadataImage, files: Mapping[BrokerId, Mapping[str, str]]) -> Iterator[_Finding]:
    expected = image.file_settings(PROTECTIONS_NAME)
    for name in (*_names(files, PROTECTION), *_names(files, ACCESS)):
        texts = {broker_id: file[name] for broker_id, file in files.items() if name in file}
        variants = list(dict.fromkeys(texts.values()))
        if len(variants) == 1:
            continue
        for broker_id, text in texts.items():
            if name.startswith(ACCESS):
                # The number gives brokers with the same value the same message, which the status shows as one line.
                phrase = f"it has variant {variants.index(text) + 1} of {name.removeprefix(ACCESS)}"
                yield ProblemKind.SECURITY_DIFFERS, broker_id, phrase
            elif text != "true":
                kind = ProblemKind.SECURITY_WEAKENED if name in expected else ProblemKind.SECURITY_DIFFERS
                yield kind, broker_id, _access_phrase(name, text)


def _access_phrase(name: str, text: str) -> str:
    if name.startswith(ACCESS):
        return f"it has its own {name.removeprefix(ACCESS)}"
    protection, _, listener = name.removeprefix(PROTECTION).partition(":")
    action = _PROTECTIONS.get(PROTECTION + protection, f"have the protection {protection}")
    action = action.format(listener=listener or "every listener that other machines reach")
    return f"it does {action}" if text == "true" else f"it does not {action}"


def _names(files: Mapping[BrokerId, Mapping[str, str]], prefix: str) -> list[str]:
    return sorted({name for file in files.values() for name in file if name.startswith(prefix)})


def _shown(text: str) -> str:
    return text or '""'


def _some_of(phrases: Sequence[str]) -> str:
    more = len(phrases) - _PHRASES_SHOWN
    return "; ".join(phrases[:_PHRASES_SHOWN]) + (f"; and {more} more" if more > 0 else "")
