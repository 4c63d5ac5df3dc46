"""Encodes records with the schemas of a registry, and checks that copied bytes still mean the same."""

import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Any, Final, NamedTuple

import typer

from ...base.exact_json import JsonNumber, dump_json, parse_json
from ...client.structs import ConsumerRecord
from ...operations.record_json import NewRecord, ParsedLine
from ...schemas.record_decoder import Content, decode_all
from ...schemas.record_encoder import Encoder, choose_schema, other_key_reading
from ...schemas.registry_client import RegistryClient, RegistryError
from ...schemas.resolver import Resolver
from ...schemas.sandbox import BlockingSandbox, Encoded
from ...schemas.wire_format import Part, header_name, subject_of, unframe
from ..terminal.output import say

_PARTS: Final[tuple[Part, ...]] = ("key", "value")
_FOR_STRINGS: Final = "Write JSON without quotes around it, or use --raw to store the text without a schema"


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


class Encoding:
    """Completes the records for one topic. The registry is asked when a line first needs a schema.

    :param client: None if no registry is known
    :param is_raw: encode nothing. Copied bytes are still checked.
    """

    def __init__(
        self,
        client: RegistryClient | None,
        sandbox: BlockingSandbox,
        topic: str,
        choices: Mapping[Part, Choice],
        *,
        is_raw: bool = False,
    ) -> None:
        self._client = None if is_raw else client
        self._resolver = None if client is None else Resolver(client, lookups_max=None)
        self._sandbox = sandbox
        self._topic = topic
        self._choices = choices
        self._encoders: dict[Part, Encoder | None] = {}
        self.can_encode = self._client is not None
        self.parts_with_option = [part for part in _PARTS if choices[part].schema]

    def has_schema(self, part: Part) -> bool:
        """Returns True if there is a schema to encode this part with.

        :raises ValueError: the registry does not answer, or the schema cannot be used
        """
        return self._encoder(part) is not None

    def with_strings_to_encode(self, line: ParsedLine) -> ParsedLine:
        """Turns a line's strings into JSON where the topic has a schema, unless they name a schema already.

        A key that stayed bare text would differ from the same key with a schema, and its tombstone would miss.

        :raises ValueError: the registry does not answer, or the schema cannot be used
        """
        for part in _PARTS:
            content = getattr(line.record, part)
            if part in line.text_parts and not unframe(content, line.record.headers, part) and self.has_schema(part):
                as_json: dict[str, Any] = {part: dump_json(content.decode()).encode()}
                line = line._replace(record=line.record._replace(**as_json), json_parts=[*line.json_parts, part])
        return line

    def complete(self, parsed_lines: Iterable[ParsedLine | None]) -> Iterator[NewRecord | None]:
        """Yields the record of each line. They go to the sandbox together, as a request costs much more than a record.

        :raises ValueError: when the iteration reaches a line that is not valid, or does not fit its schema
        """
        lines: list[ParsedLine | None] = []
        invalid_line = None
        try:
            lines.extend(parsed_lines)
        except ValueError as error:
            invalid_line = error
        encoded: dict[Part, Iterator[Encoded]] = {part: self._encode_all(lines, part) for part in _PARTS}
        decoded: dict[Part, Iterator[Content | None]] = {part: self._decode_all(lines, part) for part in _PARTS}
        for line in lines:
            if line is None:
                yield None
                continue
            record = line.record
            for part in _PARTS:
                if part in line.json_parts:
                    record = _with_encoded(record, part, next(encoded[part]))
                elif part in line.decoded:
                    _check_copy(part, line.decoded[part], next(decoded[part]))
            yield record
        if invalid_line is not None:
            raise invalid_line

    def _encode_all(self, lines: list[ParsedLine | None], part: Part) -> Iterator[Encoded]:
        """Yields a result for each line that has JSON in this part."""
        if (encoder := self._encoder(part)) is None:
            raise ValueError(
                f"the {part} needs a schema, but there is no subject {subject_of(self._topic, part)}; use "
                f"--{part}-schema, or write the {part} as a string"
            )
        texts = [getattr(line.record, part) for line in lines if line is not None and part in line.json_parts]
        distinct = list(dict.fromkeys(texts))
        results = dict(zip(distinct, encoder.encode(distinct), strict=True))
        if part == "key" and (refused := [text for text in distinct if results[text].problem]):
            retried = encoder.encode([other_key_reading(text) for text in refused])
            results |= {text: result for text, result in zip(refused, retried, strict=True) if not result.problem}
        for text in texts:
            if problem := results[text].problem:
                # The record may not be at fault: a package may be missing.
                reason = f"the {part} cannot be encoded with schema {encoder.schema_id}: {problem}"
                raise ValueError(f"{reason.rstrip('.')}. {_FOR_STRINGS}" if text.startswith(b'"') else reason)
            yield results[text]

    def _decode_all(self, lines: list[ParsedLine | None], part: Part) -> Iterator[Content | None]:
        """Yields what a consumer of this topic would read, for each line that says what this part means."""
        if self._resolver is None:
            raise _copy_error(part, "no registry is known that could decode them")
        records = [
            ConsumerRecord(self._topic, 0, -1, 0, -1, 0, key, value, list(headers), None, -1, -1, -1)
            for key, value, headers, _, _ in (line.record for line in lines if line and part in line.decoded)
        ]
        yield from decode_all(self._resolver, self._sandbox, records, part)

    def _encoder(self, part: Part) -> Encoder | None:
        if part not in self._encoders:
            self._encoders[part] = self._choose(part, self._choices[part])
        return self._encoders[part]

    def _choose(self, part: Part, choice: Choice) -> Encoder | None:
        if self._client is None:
            return None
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


def _with_encoded(record: NewRecord, part: Part, encoded: Encoded) -> NewRecord:
    # A header with the old GUID would take precedence over the new id.
    headers = tuple(header for header in record.headers if header[0] != header_name(part))
    if part == "key":
        return record._replace(key=encoded.data, headers=headers)
    return record._replace(value=encoded.data, headers=headers)


def _check_copy(part: Part, expected: Any, content: Content | None) -> None:
    if content is None:
        raise _copy_error(part, "they name no schema")
    if content.problem:
        raise _copy_error(part, f"they cannot be decoded here with schema {content.schema_id}: {content.problem}")
    if not _is_same(parse_json(content.text), expected):
        reason = f"here they decode to something else: the line was edited, or schema {content.schema_id} differs"
        raise _copy_error(part, reason)


def _copy_error(part: Part, reason: str) -> ValueError:
    return ValueError(
        f'the bytes of the {part} must decode to "{part}_decoded", but {reason.rstrip(".")}. To write '
        f'"{part}_decoded", use --{part}-schema. To copy bytes unchecked, add --raw to `consume`'
    )


def _is_same(first: Any, second: Any) -> bool:
    """Compares parsed JSON. Tools may reorder fields and write 1.0 as 1, but for Python `true` would also equal 1."""
    pairs = [(first, second)]
    while pairs:
        match pairs.pop():
            case dict() as left, dict() as right if left.keys() == right.keys():
                pairs.extend((member, right[name]) for name, member in left.items())
            case list() as left, list() as right if len(left) == len(right):
                pairs.extend(zip(left, right, strict=True))
            case JsonNumber() as left, JsonNumber() as right if left.text == right.text:
                pass  # also NaN
            case left, right if left != right or isinstance(left, bool) != isinstance(right, bool):
                return False
    return True
