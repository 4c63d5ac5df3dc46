"""Source text before and after the compiler: its imports, and the spelling that a descriptor does not keep. Pure."""

import dataclasses
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from google.protobuf import text_encoding
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from .descriptors import Field, messages_of

_TOKEN: Final = re.compile(
    r"""(?P<comment> //[^\n]* | /\*.*?(?:\*/|\Z) )
      | (?P<string> "(?:[^"\\\n]|\\.)*+"? | '(?:[^'\\\n]|\\.)*+'? )
      | (?P<map_entry> option[ \t]+map_entry[ \t]*=[ \t]*true[ \t]*; )
      | \w+ | \S""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_MAP_MARK: Final = "_map_entry"
_NAMES_OF_TYPES: Final = ("type_name", "extendee", "input_type", "output_type")


class ImportStatement(NamedTuple):
    """`strings` are the start and end of each literal: the language joins neighbouring ones."""

    name: str
    strings: list[tuple[int, int]]


def import_statements(text: str) -> Iterator[ImportStatement]:
    """Finds all that the compiler would import."""
    strings: list[tuple[int, int]] = []
    is_import = False
    for token in _TOKEN.finditer(text + "\n;"):
        if token.lastgroup == "string" and is_import:
            strings.append(token.span())
        elif token.lastgroup != "comment":
            if strings:
                yield ImportStatement("".join(_unquoted(text[start:end]) for start, end in strings), strings)
            is_import = token[0] == "import" or (is_import and not strings and token[0].isidentifier())
            strings = []


def _unquoted(literal: str) -> str:
    try:
        return text_encoding.CUnescape(literal[1:-1]).decode()
    except ValueError:
        return literal[1:-1]


def position(text: str, offset: int) -> str:
    line = text.count("\n", 0, offset) + 1
    column = offset - text.rfind("\n", 0, offset)
    return f"line {line}, column {column}"


def for_compiler(text: str, aliases: Mapping[str, str]) -> str:
    """Replaces the names of imports by their aliases, and hides `option map_entry`. Pads them to keep the columns.

    Java's serializer writes a map as a message with that option, which the compiler refuses in source text.
    """
    edits = {
        span: "" if index else f'"{aliases[statement.name]}"'
        for statement in import_statements(text)
        for index, span in enumerate(statement.strings)
    }
    has_edition = next((token[0] for token in _code_tokens(text)), "") == "edition"
    mark = f"reserved {_MAP_MARK};" if has_edition else f'reserved "{_MAP_MARK}";'
    edits |= {token.span(): mark for token in _TOKEN.finditer(text) if token["map_entry"]}
    return _edited(text, {(start, end): new.ljust(end - start) for (start, end), new in edits.items()})


@dataclasses.dataclass
class _Block:
    """A statement with braces, while it is being read."""

    start: int
    is_entry: bool = False
    entries: list[str] = dataclasses.field(default_factory=list)


def with_entries_last(text: str) -> str:
    """Moves each message with `option map_entry` to the end of the message around it, in a text of valid syntax."""
    edits: dict[tuple[int, int], str] = {}
    blocks = [_Block(0)]
    statement_start = 0
    for token in _code_tokens(text):
        if token["map_entry"]:
            blocks[-1].is_entry = True
        elif token[0] == "{":
            blocks.append(_Block(statement_start))
        elif token[0] == "}":
            block = blocks.pop()
            if block.is_entry and len(blocks) > 1:
                edits[block.start, token.end()] = ""
                blocks[-1].entries.append(text[block.start : token.end()])
            elif block.entries:
                edits[token.span()] = "".join(block.entries) + "}"
        if token["map_entry"] or token[0] in (";", "{", "}"):
            statement_start = token.end()
    return _edited(text, edits)


def _code_tokens(text: str) -> Iterator[re.Match[str]]:
    return (token for token in _TOKEN.finditer(text) if token.lastgroup != "comment")


def _edited(text: str, edits: Mapping[tuple[int, int], str]) -> str:
    """Replaces what is between each start and end."""
    parts = []
    done = 0
    for (start, end), replacement in sorted(edits.items()):
        parts += [text[done:start], replacement]
        done = end
    return "".join(parts) + text[done:]


def without_comments(text: str) -> str:
    """Keeps lines and columns."""
    return _TOKEN.sub(lambda token: re.sub(r"[^\n]", " ", token[0]) if token["comment"] else token[0], text)


def without_options(text: str, names: Collection[str]) -> str:
    """Blanks out the options with these names, in a text whose syntax is valid. Keeps lines and columns."""
    tokens = list(_code_tokens(text))
    words = [token[0] for token in tokens]
    hidden: set[int] = set()
    for start in range(1, len(words)):
        if (
            (words[start] != "(" and words[start] not in names)
            or words[start - 1] not in ("option", "[", ",")
            or start in hidden
        ):
            continue
        end = _end_of_option(words, start)
        name, is_assigned, _ = "".join(words[start:end]).partition("=")
        if is_assigned and name.removeprefix("(").partition(")")[0] in names:
            before = next(index for index in range(start - 1, -1, -1) if index not in hidden)
            hidden.update(range(start, end))
            hidden.update([end] if words[end] == "," else [before] if words[before] == "," else [before, end])
    letters = list(text)
    for index in hidden:
        letters[slice(*tokens[index].span())] = " " * len(words[index])
    return "".join(letters)


def _end_of_option(words: list[str], start: int) -> int:
    depth = 0
    for index in range(start, len(words)):
        if not depth and words[index] in (",", ";", "]", "}"):
            return index
        depth += (words[index] in ("{", "[")) - (words[index] in ("}", "]"))
    return len(words) - 1


def restore_map_entries(file: FileDescriptorProto) -> list[str]:
    """Undoes what `for_compiler` did to `option map_entry`, and returns the full names of the messages that had it."""
    names = []
    for name, _, message in messages_of(file):
        if _MAP_MARK in message.reserved_name:
            message.reserved_name.remove(_MAP_MARK)
            message.options.map_entry = True
            names.append(name)
    return names


def as_written(file: FileDescriptorProto, text: str) -> FileDescriptorProto:
    """Returns a copy in which types have the names that the text gave them, instead of their full names."""
    written = FileDescriptorProto.FromString(file.SerializeToString())
    entries = {f".{name}": message for name, _, message in messages_of(written) if message.options.map_entry}
    lines = [line.expandtabs(8) for line in text.encode().split(b"\n")]  # as the compiler counts columns
    for location in file.source_code_info.location:
        owner, attribute = _follow(written, list(location.path))
        if attribute not in _NAMES_OF_TYPES or len(location.span) != 3:
            continue
        line, start, end = location.span
        spelling = lines[line][start:end].decode(errors="replace").replace(" ", "")
        if attribute == "type_name" and owner.type == Field.TYPE_GROUP:
            continue
        if attribute == "type_name" and owner.type_name in entries:
            if not spelling.startswith("map<"):
                continue
            owner = entries[owner.type_name].field[1]
            spelling = spelling.partition(",")[2].removesuffix(">")
        if getattr(owner, attribute).endswith(f".{spelling}"):
            setattr(owner, attribute, spelling)
    return written


def _follow(owner: Any, path: list[int]) -> tuple[Any, str]:
    """Returns the descriptor and the name of the attribute at a path of source information; no name for other paths."""
    while len(path) > 2:
        name = owner.DESCRIPTOR.fields_by_number[path[0]].name
        if name not in ("message_type", "nested_type", "field", "extension", "service", "method"):
            return owner, ""
        owner = getattr(owner, name)[path[1]]
        path = path[2:]
    field = owner.DESCRIPTOR.fields_by_number.get(path[0]) if len(path) == 1 else None
    return owner, field.name if field else ""


def file_option_order(file: FileDescriptorProto) -> list[int]:
    """Returns the numbers of the file's options, in the order of its source."""
    paths = (location.path for location in file.source_code_info.location)
    return [path[1] for path in paths if len(path) > 1 and path[0] == FileDescriptorProto.OPTIONS_FIELD_NUMBER]
