"""Compiles source text with the protoc inside grpcio-tools.

protoc looks for an import on the disk first, also in folders that it adds by itself, such as /usr/include. So it never
sees a name that a schema chose: imports get aliases, and come as descriptors.
"""

import importlib
import os
import re
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from ...base.install_advice import install_advice
from ..schema import InvalidSchemaError
from . import built_in, maps, repairs, source
from .descriptors import import_lists

_ERRORS_MAX: Final = 5
_ERROR_LENGTH_MAX: Final = 400
_ROUNDS_MAX: Final = 20  # protoc reports only the first unknown option of each field or message
_UNKNOWN_OPTION: Final = re.compile(r'^\S+: Option "\(?([\w.]+)[^"]*" (?:unknown|is resolved to)', re.MULTILINE)
_STDERR_LOCK: Final = threading.Lock()


class Compiled(NamedTuple):
    """A descriptor, and the text that its source information refers to, if any."""

    file: FileDescriptorProto
    text: str | None = None
    is_repaired: bool = False
    """The source compiled only without its undefined options, with other imports, or with `repairs`."""
    hazard: str = ""
    """Why protoc refuses the source, apart from undefined options."""
    after_maps: tuple[str, ...] = ()
    """The messages that are declared after a map. In `file`, the entry of a `map<...>` has moved behind them."""


def compile_source(text: str, imports: Mapping[str, FileDescriptorProto], added: Sequence[str] = ()) -> Compiled:
    """Compiles a text, for which `imports` must have all files that it needs.

    The file imports those in `added` too, although the text does not say so.

    :raises InvalidSchemaError: with the compiler's errors
    """
    aliases = {name: name if name in built_in.NAMES else f"#{index}" for index, name in enumerate(imports)}
    names = {alias: name for name, alias in aliases.items()}
    known = FileDescriptorSet(file=imports.values())
    for name, file in zip(imports, known.file, strict=True):
        file.name = aliases[name]
        _rename_imports(file, aliases)
    text = source.for_compiler(text, aliases) + "".join(f'\nimport "{aliases[name]}";' for name in added)
    with tempfile.TemporaryDirectory(prefix="klamm-protoc-") as temporary:
        folder = Path(temporary)
        (folder / "imports").write_bytes(known.SerializeToString())
        compiled, hazard = _compile_known(folder, text, names)
        file = FileDescriptorSet.FromString((folder / "result").read_bytes()).file[0]
    _rename_imports(file, names)
    written_out = source.restore_map_entries(file)
    after_maps = tuple(maps.messages_after_maps(file))
    maps.move_entries_last(file, written_out)
    return Compiled(file, compiled, compiled != text, hazard, after_maps)


def _compile_known(folder: Path, text: str, names: Mapping[str, str]) -> tuple[str, str]:
    """Returns the text that compiled, without what only other registries accept, and the errors before its repair."""
    hazard = ""
    for _ in range(_ROUNDS_MAX):
        (folder / "schema").write_bytes(text.encode())
        if _run_protoc(folder):
            return text, hazard
        output = (folder / "errors").read_text(encoding="utf-8", errors="replace").replace(f"{folder}/", "")
        unknown = set(_UNKNOWN_OPTION.findall(output))
        if not unknown or (rest := source.without_options(text, unknown)) == text:
            rest = repairs.repaired(text, output)
            hazard = hazard or _errors(output, names)
        if rest == text:
            break
        text = rest
    raise InvalidSchemaError(_errors(output, names))


def _rename_imports(file: FileDescriptorProto, new_names: Mapping[str, str]) -> None:
    for names in import_lists(file):
        names[:] = [new_names[name] for name in names]


def _run_protoc(folder: Path) -> bool:
    """Runs it in this process, which saves starting Python for each file. It can only report errors on stderr."""
    try:
        # Importing the public grpc_tools.protoc would add import hooks and a folder of modules to this process.
        protoc = importlib.import_module("grpc_tools._protoc_compiler")
    except ModuleNotFoundError as error:
        advice = install_advice("klamm[registry]")
        raise InvalidSchemaError(f"Protobuf source text needs grpcio-tools: {advice}") from error
    arguments = [
        "protoc",
        f"--proto_path={folder}",
        f"--descriptor_set_in={folder}/imports",
        f"--descriptor_set_out={folder}/result",
        "--include_source_info",
        "--retain_options",
        f"{folder}/schema",
    ]
    with _STDERR_LOCK, (folder / "errors").open("wb") as errors:
        stderr = os.dup(2)
        try:
            os.dup2(errors.fileno(), 2)
            return bool(protoc.run_main([os.fsencode(argument) for argument in arguments]) == 0)
        finally:
            os.dup2(stderr, 2)
            os.close(stderr)


def _errors(output: str, names: Mapping[str, str]) -> str:
    errors = []
    for match in re.finditer(r"^(\S+?)(?::(\d+):(\d+))?: (?!warning:)(.*)", output, re.MULTILINE):
        file, line, column, message = match.groups()
        if file == "schema":
            errors.append(f"line {line}, column {column}: {message}" if line else message)
        elif file in names:
            errors.append(f"{file}: {message}")
    text = " ".join(error[:_ERROR_LENGTH_MAX] for error in errors[:_ERRORS_MAX]) or "the compiler refuses the schema"
    return re.sub(r"#\d+", lambda alias: names.get(alias[0], alias[0]), text)
