"""Rewrites source text that Confluent's registry accepts and protoc refuses. Pure.

Connectors write such files: they take packages from the names of databases, and fields from the names of columns.
No repair changes the number or the type of a field. These mistakes are repaired:

    a name has a hyphen or begins with a digit      `my-db.2024` becomes `my_db._2024`
    JSON names or enum values collide               they get a suffix, which `restore_names` removes where it can
    an enum has a number twice                      it gets `allow_alias`
    a proto3 enum does not begin with 0             it gets such a value
    a proto3 field has a default                    the default is dropped
"""

import itertools
import re
from typing import Final

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from . import source
from .descriptors import messages_of

_STRING: Final = r""""(?:[^"\\\n]|\\.)*+"?|'(?:[^'\\\n]|\\.)*+'?"""
_WORD: Final = re.compile(rf"{_STRING}|(?P<word>[\w.][\w.-]*+)(?P<is_declared>(?=\s*=))?", re.ASCII)
_NUMBER: Final = re.compile(r"0x[\da-f]+|[\d.]+(e-?\d*)?", re.IGNORECASE)
_ENUM: Final = re.compile(rf"{_STRING}|(?P<head>\benum\s+(?P<name>\w+)\s*\{{)(?P<body>(?:[^{{}}]|\{{[^{{}}]*\}})*)")
_VALUE: Final = re.compile(r"(?:^|;)\s*\w+\s*=\s*(-?\w+)")
_COLLISION: Final = re.compile(r'JSON name of field "(\w+)"|Enum name (\w+) has the same|Therefore, "(\w+)" must be')
_MARK: Final = re.compile(r"_dup\d+_")


def repaired(text: str, errors: str) -> str:
    """Returns the text without those of the compiler's `errors` that can be repaired."""
    colliding = {"".join(groups) for groups in _COLLISION.findall(errors)}
    numbers = itertools.count(1)

    def valid_word(match: re.Match[str]) -> str:
        word = match["word"]
        if word is None or _NUMBER.fullmatch(word):
            return match[0]
        if word in colliding and match["is_declared"] is not None:
            return f"{word}_dup{next(numbers)}_"
        return re.sub(r"(?:^|(?<=\.))(?=\d)|-", "_", word)

    def valid_enum(match: re.Match[str]) -> str:
        values = _VALUE.findall(match["body"] or "")
        added = []
        if values and values[0] != "0" and "first enum value must be zero" in errors:
            values = [*values, "0"]
            added = [f"{match['name']}_UNSPECIFIED_ = 0;"]
        if len(set(values)) < len(values) and "allow_alias" not in match["body"]:
            added.append("option allow_alias = true;")
        return " ".join([match["head"], *added, match["body"]]) if added else match[0]

    text = _ENUM.sub(valid_enum, _WORD.sub(valid_word, source.without_comments(text)))
    return source.without_options(text, {"default"}) if "default values are not allowed" in errors else text


def restore_names(file: FileDescriptorProto) -> None:
    """Gives colliding fields and enum values their names back, as far as a pool of descriptors allows."""
    messages = [message for _, _, message in messages_of(file)]
    for message in messages:
        for field in message.field if any(_MARK.search(field.name) for field in message.field) else ():
            field.name = field.json_name = _MARK.sub("", field.name)
    for enums in (file.enum_type, *(message.enum_type for message in messages)):
        taken = set()
        for value in (value for enum in enums for value in enum.value):
            if (name := _MARK.sub("", value.name)) not in taken:
                value.name = name
                taken.add(name)
