"""What `klamm produce` does with a schema registry."""

from __future__ import annotations

import json
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from io import BytesIO
from typing import Annotated, Any, Final, NamedTuple

import typer

from ..client.operations.record_json import NewRecord, parse_json_line
from ..schemas.record_encoder import Encoder, choose_schema
from ..schemas.registry_client import RegistryClient, RegistryError
from ..schemas.sandbox import BlockingSandbox, Encoded
from ..schemas.wire_format import Part, header_name, subject_of
from .terminal.output import say

_PARTS: Final[tuple[Part, ...]] = ("key", "value")
_CHUNK_BYTES: Final = 64 * 1024

_Encode = Callable[[Part, bytes], bytes]


def _schema_option(part: str) -> Any:
    return typer.Option(
        f"--{part}-schema",
        metavar="latest|ID|FILE",
        help=f"Encode {part}s, which are JSON, with this schema. A file is registered first. Default: the latest "
        f"version of the subject, if a registry is known and has it.",
    )


def _subject_option(part: str) -> Any:
    return typer.Option(f"--{part}-subject", metavar="NAME", help=f"The subject of {part}s. Default: TOPIC-{part}.")


def _message_option(part: str) -> Any:
    return typer.Option(
        f"--{part}-message", metavar="NAME", help=f"The Protobuf message of {part}s. Default: the first."
    )


KeySchema = Annotated[str | None, _schema_option("key")]
ValueSchema = Annotated[str | None, _schema_option("value")]
KeySubject = Annotated[str | None, _subject_option("key")]
ValueSubject = Annotated[str | None, _subject_option("value")]
KeyMessage = Annotated[str | None, _message_option("key")]
ValueMessage = Annotated[str | None, _message_option("value")]


class Choice(NamedTuple):
    """The options for the key or for the value."""

    schema: str | None
    subject: str | None
    message: str | None


class IgnoredEdits:
    """Tells the user, once for keys and once for values, that an edit of the decoded JSON has no effect."""

    def __init__(self) -> None:
        self._reported: set[str] = set()

    def report(self, part: str) -> None:
        if part not in self._reported:
            self._reported.add(part)
            say(f"Copying the bytes of {part}s. If you have edited {part}_decoded, use --{part}-schema.", sys.stderr)


class Encoding:
    """Encodes the lines for one topic. The registry is asked when a line first needs a schema.

    :param parse_text: reads a plain line; None if lines are JSON records
    """

    def __init__(
        self,
        client: RegistryClient,
        sandbox: BlockingSandbox,
        topic: str,
        choices: Mapping[Part, Choice],
        parse_text: Callable[[bytes], NewRecord] | None,
    ) -> None:
        self._client = client
        self._sandbox = sandbox
        self._topic = topic
        self._choices = choices
        self._encoders: dict[Part, Encoder | None] = {}
        self._parse_text = parse_text
        self._ignored_edits = IgnoredEdits()
        self._ahead: deque[bytes] = deque()  # the lines that have arrived after the current one
        self._encoded: dict[Part, dict[bytes, Encoded]] = {"key": {}, "value": {}}

    def lines(self, stream: Any) -> Iterator[bytes]:
        """Yields the lines of a binary stream, and notes those that have arrived with them, without waiting for more.

        They are encoded together, because a request to the sandbox costs much more than a record.
        """
        while chunk := stream.read1(_CHUNK_BYTES):
            self._ahead.extend(BytesIO(chunk).readlines())
            begun = b"" if chunk.endswith(b"\n") else self._ahead.pop()
            while self._ahead:
                yield self._ahead.popleft()
            if begun:
                yield begun + stream.readline()

    def parse(self, line: bytes) -> NewRecord:
        """Returns the record of a line.

        :raises ValueError: the line is not valid, or does not fit its schema
        """
        return self._parse(line, self._encode)

    def _parse(self, line: bytes, encode: _Encode) -> NewRecord:
        if self._parse_text is None:
            return self._of_json_line(line, encode)
        record = self._parse_text(line)
        key, value = record.key, record.value
        if key is not None and self._encoder("key"):
            key = encode("key", _as_json(key))
        if value is not None and self._encoder("value"):
            value = encode("value", value)
        return record._replace(key=key, value=value)

    def _of_json_line(self, line: bytes, encode: _Encode) -> NewRecord:
        """Returns the record of a JSON line. Bytes are kept as they are unless an option names a schema.

        :raises ValueError: the line is not valid
        """
        encoded: list[str] = []

        def encode_json(name: str, value: Any) -> bytes:
            part: Part = "key" if name == "key" else "value"
            encoded.append(header_name(part))
            return encode(part, json.dumps(value).encode())

        with_schema = [part for part in _PARTS if self._choices[part].schema]
        record = parse_json_line(line, encode_json, always=with_schema, on_ignored=self._ignored_edits.report)
        # A header with the old GUID would take precedence over the new id.
        return record._replace(headers=tuple(header for header in record.headers if header[0] not in encoded))

    def _encode(self, part: Part, text: bytes) -> bytes:
        if (encoder := self._encoder(part)) is None:
            raise ValueError(
                f"the {part} needs a schema, but there is no subject {subject_of(self._topic, part)}; use "
                f"--{part}-schema, or write the {part} as a string"
            )
        if text not in self._encoded[part]:
            texts = list(dict.fromkeys([text, *self._texts_ahead(part)]))
            self._encoded[part] = dict(zip(texts, encoder.encode(texts), strict=True))
        encoded = self._encoded[part][text]
        if encoded.problem:
            # The record may not be at fault: a package may be missing.
            raise ValueError(f"the {part} cannot be encoded with schema {encoder.schema_id}: {encoded.problem}")
        return encoded.data

    def _texts_ahead(self, part: Part) -> list[bytes]:
        texts: dict[Part, list[bytes]] = {"key": [], "value": []}

        def note(part: Part, text: bytes) -> bytes:
            texts[part].append(text)
            return text

        with suppress(ValueError):  # it is raised again when that line is the current one
            for line in self._ahead:
                self._parse(line.removesuffix(b"\n").removesuffix(b"\r"), note)
        return texts[part]

    def _encoder(self, part: Part) -> Encoder | None:
        if part not in self._encoders:
            self._encoders[part] = self._choose(part, self._choices[part])
        return self._encoders[part]

    def _choose(self, part: Part, choice: Choice) -> Encoder | None:
        wanted = choice.schema or ("latest" if any(choice) else None)
        try:
            chosen = choose_schema(self._client, choice.subject or subject_of(self._topic, part), wanted)
        except RegistryError as error:
            advice = "" if wanted else " (to write without a schema, use --raw)"
            raise ValueError(str(error).rstrip(".") + advice) from None
        if chosen is None:
            return None
        for warning in chosen.warnings:
            say(f"Warning: {warning}", sys.stderr)
        say(f"Encoding {part}s with schema {chosen.id} ({chosen.schema.type}).", sys.stderr)
        return Encoder(self._sandbox, chosen.id, chosen.schema, choice.message or "")


def _as_json(key: bytes) -> bytes:
    """Keys are often strings, and need no quotes then."""
    try:
        json.loads(key)
    except (ValueError, RecursionError):
        return json.dumps(key.decode()).encode()
    return key
