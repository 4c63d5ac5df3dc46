"""JSON Schema, drafts 4 to 2020-12. These are the functions of `formats.Format`."""

import json
from typing import Final

from ..schema import WELL_FORMED, Difference, Direction, Forms, Schema
from .document import Document, parse_text
from .findings import Budget, Finding, TooComplexError, Versions
from .graph import dynamic_flaw, load
from .proof import Proof
from .records import JsonCodec
from .verdict import Verdict

_TOO_COMPLEX: Final = Finding(
    "has too many nested alternatives to be compared",
    "Check the change by hand, and use the level NONE for this one version.",
)


def check(schema: Schema) -> Forms:
    """Checks a schema, and returns its forms.

    The stored text has no spaces, and the normalized one also has sorted keys.
    """
    document = Document(schema)
    ambiguity = dynamic_flaw(document, document.likely_draft)
    stored, normalized = (
        json.dumps(document.contents, separators=(",", ":"), ensure_ascii=False, sort_keys=sort_keys)
        for sort_keys in (False, True)
    )
    return Forms(stored, normalized, ambiguity or document.flaw, is_invalid_if_new=bool(ambiguity))


def render(schema: Schema, form: str) -> str:
    """Returns the text of a schema, which has only one form in this format."""
    if form == WELL_FORMED:
        parse_text(schema.text, "the schema")
    return schema.text


def compare(new: Schema, old: Schema, direction: Direction, *, lenient: bool = False) -> list[Difference]:
    """Returns incompatible changes, and hazards unless one of those changes breaks data.

    With neither, the reader allows all data of the writer. Schemas that cannot be compared are incompatible.
    """
    documents = Document(new), Document(old)
    if new == old:
        return []
    is_backward = direction is Direction.BACKWARD
    reader, writer = documents if is_backward else reversed(documents)
    versions = Versions(is_backward, is_pydantic=documents[0].looks_like_pydantic)
    refused: list[Finding] = []
    hazards: list[Finding] = []
    length = len(new.text) + len(old.text) + sum(len(imported.text) for imported in (*new.imports, *old.imports))
    try:
        verdict = Verdict(versions, lenient, reader.drafts[0], Budget.for_texts(length))
        refused = verdict.compare(load(writer, writer.drafts[0]), load(reader, reader.drafts[0]))
        if all(finding.is_by_rule for finding in refused):
            hazards = _hazards(writer, reader, versions, length)
            refused = refused if hazards else [finding.as_harmless() for finding in refused]
    except TooComplexError, RecursionError:
        refused = [*refused, _TOO_COMPLEX]
    name = documents[0].name
    differences = (
        Difference(name + finding.path, finding.problem, finding.remedy, finding in refused)
        for finding in (*refused, *hazards)
    )
    return list(dict.fromkeys(differences))


def codec(schema: Schema, message: str = "") -> JsonCodec:
    """Returns a codec for records that are JSON in UTF-8. It validates them in both directions."""
    document = Document(schema)
    return JsonCodec(load(document, document.likely_draft), document.name)


def _hazards(writer: Document, reader: Document, versions: Versions, length: int) -> list[Finding]:
    """Returns the reasons why the reader may refuse the writer's data.

    Without `$schema`, libraries assume different drafts. The data must be readable with each.
    """
    drafts = [(writer.likely_draft, reader.likely_draft), *((writer.drafts[i], reader.drafts[i]) for i in (0, -1))]
    for of_writer, of_reader in dict.fromkeys(drafts):
        proof = Proof(versions, Budget.for_texts(length))
        if findings := proof.compare((load(writer, of_writer),), load(reader, of_reader)):
            return findings
    return []
