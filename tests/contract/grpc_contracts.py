"""Records the gRPC contracts as a baseline, and lets buf compare later contracts with it.

A baseline is a descriptor set of all `.proto` files, so it covers the messages on disk as well as those on the wire.
scripts/write_release_archive.py records one for each archive.

What clients use and what is stored must fit every baseline. What only nodes send to each other must fit the previous
release, and there a field may go if its number is reserved.
"""

import json
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from importlib.metadata import files
from pathlib import Path
from typing import Final

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorSet
from harness.repository import ROOT

CONTRACTS: Final = ROOT / "proto"

_FILES_OF_NODES: Final = frozenset({"clock", "controller", "forwarding", "links", "raft", "replication"})
"""Only these files have calls and messages that may be for nodes alone."""
_CALLED_BY_CLIENTS: Final = frozenset({"DescribeQuorum"})
"""The exceptions among the methods of those files."""
_STORED: Final = frozenset({".klamm.v1.VoterSet"})
"""The messages of those files that nodes send to each other, and also store."""

_FOR_GOOD: Final = {"use": ["PACKAGE"]}
"""buf's rules for the wire alone would allow the removal of a method, and of a field that a client still needs."""
_BETWEEN_NODES: Final = {"use": ["PACKAGE", "FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED"], "except": ["FIELD_NO_DELETE"]}
_FOUND_SOMETHING: Final = 100
"""The exit code of buf for a breaking change, or for a file that it cannot compile."""


def record(contracts: Path, baseline: Path) -> None:
    """Writes a baseline of the `.proto` files in the folder `contracts`."""
    result = _run_buf(contracts, "build", "--exclude-source-info", "--as-file-descriptor-set", "--output", baseline)
    if result.returncode != 0:
        raise RuntimeError(f"buf failed: {result.stdout}{result.stderr}")


def broken_for_good(contracts: Path, baseline: Path) -> list[tuple[str, str]]:
    """Returns the changes since the baseline that break clients or stored data."""
    lasting = FileDescriptorSet.FromString(baseline.read_bytes())
    _remove_what_only_nodes_use(lasting)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "lasting.binpb")
        path.write_bytes(lasting.SerializeToString())
        return _breaking_changes(contracts, path, _FOR_GOOD)


def broken_between_nodes(contracts: Path, baseline: Path) -> list[tuple[str, str]]:
    """Returns the changes that keep a node from running beside the build of the baseline."""
    return _breaking_changes(contracts, baseline, _BETWEEN_NODES)


def _remove_what_only_nodes_use(baseline: FileDescriptorSet) -> None:
    """Removes the calls between nodes, and each message of their files that nothing else leads to."""
    messages = {f".{file.package}.{each.name}": each for file in baseline.file for each in file.message_type}
    of_nodes = [file for file in baseline.file if Path(file.name).stem in _FILES_OF_NODES]
    sent = set()
    for service in (service for file in of_nodes for service in file.service):
        for method in [method for method in service.method if method.name not in _CALLED_BY_CLIENTS]:
            sent |= {method.input_type, method.output_type}
            service.method.remove(method)

    in_their_files = {f".{file.package}.{each.name}" for file in of_nodes for each in file.message_type}
    candidates = (_reachable(sent, messages) & in_their_files) - _STORED
    methods = [method for file in baseline.file for service in file.service for method in service.method]
    called = {name for method in methods for name in (method.input_type, method.output_type)}
    lasting = _reachable(called | (messages.keys() - candidates), messages)
    for file in of_nodes:
        for message in [each for each in file.message_type if f".{file.package}.{each.name}" not in lasting]:
            file.message_type.remove(message)


def _reachable(names: Iterable[str], messages: dict[str, DescriptorProto]) -> set[str]:
    """Returns these top-level messages, and all that they contain."""
    found: set[str] = set()
    pending = set(names)
    while pending:
        found |= pending
        types = {name for outer in pending & messages.keys() for name in _field_types(messages[outer])}
        pending = {outer for outer in messages if any(f"{name}.".startswith(f"{outer}.") for name in types)} - found
    return found


def _field_types(message: DescriptorProto) -> Iterator[str]:
    yield from (field.type_name for field in message.field if field.type_name)
    for nested in message.nested_type:
        yield from _field_types(nested)


def _breaking_changes(contracts: Path, baseline: Path, rules: dict[str, list[str]]) -> list[tuple[str, str]]:
    """Returns the name of buf's rule and its explanation, for each change since the baseline that breaks a rule."""
    config = json.dumps({"version": "v2", "breaking": rules})
    result = _run_buf(contracts, "breaking", "--against", baseline, "--config", config, "--error-format", "json")
    if result.returncode == 0:
        return []
    if result.returncode != _FOUND_SOMETHING or not result.stdout:
        raise RuntimeError(f"buf failed: {result.stderr}")
    return [(change["type"], change["message"]) for change in map(json.loads, result.stdout.splitlines())]


def _run_buf(contracts: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    [buf] = [file.locate() for file in files("buf-bin") or () if file.stem == "buf"]
    with tempfile.TemporaryDirectory() as root:
        # The files import each other from klamm/proto/, but a clone can have any name.
        package = Path(root, "klamm", "proto")
        package.mkdir(parents=True)
        for file in contracts.glob("*.proto"):
            shutil.copy(file, package)
        return subprocess.run([buf, *arguments], cwd=root, capture_output=True, text=True, check=False)
