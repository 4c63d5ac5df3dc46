"""Finds out whose data a folder holds, without changing anything in it.

Klamm's logs have Kafka's file names and formats. If Klamm took the folder of an Apache Kafka for its own, it would
recover, compact and delete Kafka's logs. Therefore Klamm marks its folders, and a node uses only a folder with its
mark, or one that has no data at all:

    file               who writes it                         the mark of Klamm
    meta.properties    a broker, and each node of Kafka      its first line
    quorum.properties  a controller                          the file itself, which Kafka does not have
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Protocol

from ...base.text_files import parse_settings

META_PROPERTIES: Final = "meta.properties"
QUORUM_PROPERTIES: Final = "quorum.properties"
LOCK: Final = ".lock"
MARK: Final = "# Klamm"
WORKER_FOLDER: Final = re.compile(r"worker\.[0-9]+")
"""In the folder of a broker. No partition can have such a name."""

_KAFKAS: Final = re.compile(r".+-\d+|.+-checkpoint")
_NO_DATA: Final = re.compile(r"\..*|lost\+found|set-aside-[0-9a-f]{16}|spare-space|(meta|quorum)\.properties.*\.tmp")
"""Hidden files, what file systems create by themselves, what a controller may leave behind, and a mark that a node
began to write before its disk was full or it was killed."""
_NAMES_SHOWN: Final = 3


class Files(Protocol):
    """The two read operations that this module uses."""

    def read(self, path: str) -> bytes | None:
        """Returns the whole file, or None if there is none."""

    def names(self, folder: str) -> Sequence[str] | None:
        """Returns what a folder holds, or None if there is no such folder."""


def parse_meta_properties(text: str) -> dict[str, str]:
    """Returns the lines of the file by key, without comments.

    :raises ValueError: a line has no value.
    """
    settings = {}
    for _, key, value in parse_settings(text):
        if value is None:
            raise ValueError("a line lacks the form key=value")
        settings[key] = value
    return settings


def is_klamms(meta_properties: str) -> bool:
    """Returns True if a broker of Klamm has written this `meta.properties`."""
    return meta_properties.startswith(f"{MARK}\n")


def describe_kafka(meta_properties: str) -> str | None:
    """Names the node of Apache Kafka that has written this `meta.properties`; None if it was Klamm, or the file is
    damaged.
    """
    try:
        entries = parse_meta_properties(meta_properties)
    except ValueError:
        return None
    node_id = entries.get("node.id", entries.get("broker.id"))  # before KRaft, the cluster id could be missing
    if is_klamms(meta_properties) or node_id is None or not {"cluster.id", "broker.id"} & set(entries):
        return None
    cluster_id = entries.get("cluster.id")
    return f"node {node_id}" + (f" of the Apache Kafka cluster {cluster_id}" if cluster_id else " of Apache Kafka")


def describe_other_owner(files: Files, folder: str) -> str | None:
    """Says what a folder holds that lacks the mark of the role that asks, such as "has the data of a Klamm controller".
    Returns None if it has no data, so that it can be used.

    A folder inside that of an Apache Kafka cannot be used either: Kafka would not start again with it.
    """
    for parent in Path(os.path.realpath(folder)).parents:
        kafka = describe_kafka((files.read(str(parent / META_PROPERTIES)) or b"").decode(errors="replace"))
        if kafka is not None:
            return f"is in {parent}, which has the data of {kafka}"
    names = files.names(folder) or ()
    if QUORUM_PROPERTIES in names:
        return "has the data of a Klamm controller"
    if META_PROPERTIES in names:
        text = (files.read(f"{folder}/{META_PROPERTIES}") or b"").decode(errors="replace")
        return f"has the data of {describe_kafka(text) or 'a Klamm broker'}"
    data_names = sorted(name for name in names if not _NO_DATA.fullmatch(name) and _is_data(files, f"{folder}/{name}"))
    if not data_names:
        return None
    shown = ", ".join(data_names[:_NAMES_SHOWN]) + (", ..." if len(data_names) > _NAMES_SHOWN else "")
    if any(_KAFKAS.fullmatch(name) for name in data_names):
        return f"has partitions ({shown}) but no {META_PROPERTIES}, which would say whose they are"
    return f"has files that are not Klamm's ({shown})"


def _is_data(files: Files, path: str) -> bool:
    """Returns False for an empty folder, and for the data folder of a worker or another role of this node."""
    try:
        names = files.names(path)
    except PermissionError:
        return True
    if names is None:
        return True
    if QUORUM_PROPERTIES in names or WORKER_FOLDER.fullmatch(os.path.basename(path)):
        return False
    if META_PROPERTIES in names:
        return not is_klamms((files.read(f"{path}/{META_PROPERTIES}") or b"").decode(errors="replace"))
    return not all(_NO_DATA.fullmatch(name) for name in names)
