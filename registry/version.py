"""A registered schema, as plain values. Pure."""

import hashlib
from typing import Any, Final, NamedTuple

from ..schemas.schema import Reference
from .subjects import qualify, split

type Json = dict[str, Any]
_RULE_LISTS: Final = ("migrationRules", "domainRules", "encodingRules")
_RULE_DEFAULTS: Final[Json] = {"kind": "TRANSFORM", "mode": "WRITEREAD", "tags": (), "params": {}}


class Content(NamedTuple):
    """All that an id stands for. A `rule_set`, empty metadata and unknown types come only from other registries."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: Json | None = None
    rule_set: Json | None = None

    def guid(self) -> str:
        """Returns the GUID, which is the same in every registry that stores the same text.

        MD5 can be made to collide, so equal GUIDs never count as equal content.
        """
        digest = hashlib.md5(self.text.encode(errors="replace"), usedforsecurity=False)
        for name, subject, version in self.references:
            digest.update((name + subject).encode(errors="replace") + version.to_bytes(4, signed=True))
        for part, texts_of in ((self.metadata, _metadata_texts), (self.rule_set, rule_texts)):
            if part is not None:
                digest.update("".join(["\1", *texts_of(part)]).encode(errors="replace"))
        text = digest.hexdigest()
        return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"

    def to_json(self) -> Json:
        """Returns the keys that responses and stored records have in common."""
        fields: Json = {"schemaType": self.type}
        if self.references:
            fields["references"] = [reference._asdict() for reference in self.references]
        if self.metadata is not None:
            fields["metadata"] = self.metadata
        if self.rule_set is not None:
            fields["ruleSet"] = self.rule_set
        fields["schema"] = self.text
        return fields


class Version(NamedTuple):
    """One version of a subject. `deleted` means soft-deleted."""

    subject: str
    version: int
    id: int
    guid: str
    content: Content
    deleted: bool = False
    timestamp_ms: int = 0

    @property
    def context(self) -> str:
        """The context in which the id is valid."""
        return split(self.subject)[0]

    @property
    def properties(self) -> dict[str, str]:
        """The `properties` of its metadata."""
        return dict((self.content.metadata or {}).get("properties") or {})

    def referenced(self) -> list[tuple[str, int]]:
        """Returns the stored subject and the version of each reference."""
        return [(qualify(reference.subject, self.context), reference.version) for reference in self.content.references]

    def to_json(self) -> Json:
        """Returns the version as it is stored, and as a response has it."""
        head = {"subject": self.subject, "version": self.version, "id": self.id, "guid": self.guid}
        return head | self.content.to_json() | {"ts": self.timestamp_ms, "deleted": self.deleted}

    def to_brief_json(self) -> Json:
        """Returns the version as the response to a registration has it."""
        return {"id": self.id, "version": self.version, "guid": self.guid} | self.content.to_json()


def merge_metadata(*layers: Json | None) -> Json | None:
    """Returns metadata without empty parts, and sorted. A property of a later layer replaces that of an earlier one."""
    tags: dict[str, set[str]] = {}
    properties: dict[str, str] = {}
    sensitive: set[str] = set()
    for layer in filter(None, layers):
        for path, names in (layer.get("tags") or {}).items():
            tags.setdefault(path, set()).update(names)
        properties.update(layer.get("properties") or {})
        sensitive.update(layer.get("sensitive") or ())
    parts = {
        "tags": {path: sorted(tags[path]) for path in sorted(tags)},
        "properties": dict(sorted(properties.items())),
        "sensitive": sorted(sensitive),
    }
    return {name: part for name, part in parts.items() if part} or None


def rule_texts(rule_set: Json | None) -> list[str]:
    """Returns all that a rule set says, however it is spelled.

    :raises TypeError, AttributeError: it has the wrong shape
    """
    rule_set = rule_set or {}
    texts = []
    for given in (listed for name in _RULE_LISTS for listed in rule_set.get(name) or ()):
        rule = _RULE_DEFAULTS | {key: value for key, value in given.items() if value}
        texts += [*map(rule.get, ("name", "doc", "kind", "mode", "type")), *sorted(rule["tags"])]
        texts += [text for pair in sorted(rule["params"].items()) for text in pair]
        texts += [*map(rule.get, ("expr", "onSuccess", "onFailure")), "\1" if "disabled" in rule else ""]
    return [str(text) for text in (*texts, rule_set.get("enableAt")) if text]


def _metadata_texts(metadata: Json) -> list[str]:
    tags = [text for path, names in metadata.get("tags", {}).items() for text in (path, *names)]
    properties = [text for pair in metadata.get("properties", {}).items() for text in pair]
    return [*tags, *properties, *metadata.get("sensitive", ())]
