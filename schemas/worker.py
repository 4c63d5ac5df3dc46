"""`python -m klamm.schemas.worker PARENT_PID EXTRA`: the process in which the sandbox calls the formats.

It reads and writes lines of JSON:

    request     [action, [[type, text, imports], ...], arguments]
    step        "start", "schema" or "record": what it does from now on, by which the parent picks the time limit
    response    [result, problem]: one for the request, or one for each of its records
"""

import base64
import contextlib
import json
import os
import sys
from collections.abc import Callable
from dataclasses import astuple
from functools import lru_cache, partial
from typing import IO, Any, Final

from ..base.exact_json import dump_json, parse_json
from ..base.install_advice import install_advice
from .formats import Codec, format_of
from .schema import BranchName, Direction, Import, InvalidRecordError, InvalidSchemaError, Schema, SchemaType
from .worker_limits import confine, folder_for_request

RESULT_BYTES_MAX: Final = 32 << 20
_PROBLEM_CHARACTERS_MAX: Final = 2000
_CODECS_MAX: Final = 64
# The parent holds the texts of a whole batch, so a few bytes must not decode to megabytes.
_TEXT_ALLOWANCE: Final = 1 << 20
_TEXT_PER_BYTE_MAX: Final = 100


class _Worker:
    def __init__(self, target: IO[bytes], extra: str) -> None:
        self._target = target
        self._extra = extra
        self._codec = lru_cache(_CODECS_MAX)(self._new_codec)

    def serve(self, action: str, schemas: list[Schema], arguments: dict[str, Any]) -> None:
        if "records" not in arguments:
            self._respond("the schema", partial(self._about_schemas, action, schemas, arguments))
            return
        self._write('"record"')
        convert = _decode if action == "decode" else _encode
        unusable: dict[tuple[int, str], str] = {}
        for number, content, message in arguments["records"]:
            if (number, message) not in unusable:
                codec, problem = self._attempt("its schema", partial(self._codec, schemas[number], message))
                if not problem:
                    self._respond("it", partial(convert, codec, base64.b64decode(content)))
                    continue
                unusable[number, message] = problem
            self._write(json.dumps(["", unusable[number, message]]))

    def _about_schemas(self, action: str, schemas: list[Schema], arguments: dict[str, Any]) -> Any:
        functions = format_of(schemas[0].type)
        self._write('"schema"')
        if action == "check":
            return astuple(functions.check(schemas[0]))
        if action == "render":
            return functions.render(schemas[0], arguments["form"])
        new, old = schemas
        differences = functions.compare(new, old, Direction(arguments["direction"]), lenient=arguments["lenient"])
        return [astuple(difference) for difference in differences]

    def _new_codec(self, schema: Schema, message: str) -> Codec:
        try:
            self._write('"start"')
            functions = format_of(schema.type)
            self._write('"schema"')
            return functions.codec(schema, message)
        finally:
            self._write('"record"')

    def _attempt(self, subject: str, work: Callable[[], Any]) -> tuple[Any, str]:
        try:
            return work(), ""
        except (InvalidSchemaError, InvalidRecordError) as error:
            return "", str(error)[:_PROBLEM_CHARACTERS_MAX] or f"{subject} is not valid"
        except ModuleNotFoundError as error:
            advice = install_advice(f"klamm[{self._extra}]")
            return "", f"this needs the package {error.name}: {advice}"
        except MemoryError, RecursionError:
            self._codec.cache_clear()  # it may be what fills the memory
            return "", f"{subject} is too large or nested too deeply"
        except Exception as error:  # noqa: BLE001 - a library's message may quote the record, which may be secret
            return "", f"{subject} cannot be read ({type(error).__name__})"

    def _respond(self, subject: str, work: Callable[[], Any]) -> None:
        line = json.dumps(self._attempt(subject, work))
        self._write(line if len(line) <= RESULT_BYTES_MAX else json.dumps(["", f"{subject} is too large"]))

    def _write(self, line: str) -> None:
        self._target.write(line.encode() + b"\n")
        self._target.flush()


def _decode(codec: Codec, data: bytes) -> tuple[str, list[str]]:
    value = codec.decode(data)
    text = dump_json(value)
    if len(text) > _TEXT_ALLOWANCE + _TEXT_PER_BYTE_MAX * len(data):
        raise InvalidRecordError("it is too large as JSON")
    return text, _branch_names(value)


def _branch_names(value: Any) -> list[str]:
    names: set[str] = set()
    waiting = [value]
    while waiting:
        content = waiting.pop()
        if isinstance(content, dict):
            names.update(name for name in content if isinstance(name, BranchName))
            waiting.extend(content.values())
        elif isinstance(content, list):
            waiting.extend(content)
    return list(names)


def _encode(codec: Codec, text: bytes) -> str:
    try:
        value = parse_json(text, unique_names=True)
    except json.JSONDecodeError as error:
        raise InvalidRecordError(f"it is not JSON ({error})") from None
    except UnicodeDecodeError:
        raise InvalidRecordError("it is not JSON (not UTF-8)") from None
    except ValueError as error:
        raise InvalidRecordError(str(error)) from None
    return base64.b64encode(codec.encode(value)).decode()


def _take_pipes() -> tuple[IO[bytes], IO[bytes]]:
    """Afterwards, no library or child can read a request or write into a response."""
    pipes = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, 0)
    os.dup2(nothing, 1)
    return pipes


def main() -> None:
    """Serves until its input ends."""
    confine(int(sys.argv[1]))
    source, target = _take_pipes()
    worker = _Worker(target, extra=sys.argv[2])
    with contextlib.suppress(BrokenPipeError), source, target:
        while (line := source.readline()).endswith(b"\n"):
            action, texts, arguments = json.loads(line)
            schemas = [Schema(SchemaType(kind), text, tuple(map(Import._make, used))) for kind, text, used in texts]
            with folder_for_request():
                worker.serve(action, schemas, arguments)


if __name__ == "__main__":
    main()
