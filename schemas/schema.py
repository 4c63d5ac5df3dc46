"""A schema, and what can be said about one, as plain values. Pure."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple, override


class SchemaType(StrEnum):
    """The formats, with the names that they have in a registry's API."""

    AVRO = "AVRO"
    PROTOBUF = "PROTOBUF"
    JSON = "JSON"


WELL_FORMED: Final = "well-formed"
"""For this form, `render` refuses only a text that no registry could parse, and returns any other as it is."""
PLACEHOLDER: Final = "_klamm_highest_id"


def placeholder_text(schema_id: int) -> str:
    """Returns the schema with which an import uses up an id. No record has it, so another import may take that id."""
    return f'{{"type":"fixed","name":"{PLACEHOLDER}_{schema_id}","size":1}}'


class BranchName(str):
    """A key that the Avro decoder has added to name the branch of a union. It is not a field of the record."""

    __slots__ = ()


class InvalidSchemaError(ValueError):
    """The schema cannot be used. The message says where and why."""


class InvalidRecordError(ValueError):
    """A record does not fit its schema. The message names the field, and quotes no value, which may be secret.

    Example:

        import pyarrow
        from klamm.tables import InvalidRecordError, scan

        wrong = pyarrow.schema({"item": pyarrow.int64()})  # the items are strings
        try:
            scan("orders", schema=wrong).reader().read_all()
        except InvalidRecordError as error:
            print(error)
    """


class Reference(NamedTuple):
    """One schema's use of another. `name` is an Avro full name, the path of a Protobuf import, or a `$ref`."""

    name: str
    subject: str
    version: int


class Import(NamedTuple):
    """The text of a schema that another one knows by this name. The name is never a path on a disk, or a URL to get."""

    name: str
    text: str


class Rule(NamedTuple):
    """A rule of a data contract. `rules.py` says what Klamm does about it."""

    name: str
    phase: str  # "domain" for fields, "encoding" for the encoded bytes, or "migration" between versions
    type: str  # such as ENCRYPT or CEL
    mode: str  # WRITE, READ or WRITEREAD; for a migration UPGRADE, DOWNGRADE or UPDOWN
    tags: tuple[str, ...]
    expression: str
    is_enabled: bool  # False also if it runs elsewhere than in clients


@dataclass(frozen=True, slots=True)
class Schema:
    """A schema with all that it needs. A Protobuf text is either source or a `FileDescriptorProto` in Base64."""

    type: SchemaType
    text: str
    imports: tuple[Import, ...] = ()
    """Direct and indirect ones, each after those that it needs."""
    rules: tuple[Rule, ...] = field(default=(), compare=False)
    """Those that a registry has for it. They are not compared, because Klamm encodes and decodes without them."""


@dataclass(frozen=True, slots=True)
class Forms:
    """The texts of a valid schema."""

    stored: str
    """What a registry keeps and serves. Two spellings with the same stored text have the same id."""
    normalized: str
    """The normalized text. The source and the descriptor of a Protobuf file share it if their indexes are the same."""
    hazard: str = ""
    """A fault of the schema itself that Confluent's registry can accept, in sentences that say how to fix it."""
    is_invalid_if_new: bool = False
    """A new version may have that fault only where the setting `validateNewSchemas` is false."""
    renumbered: str = ""
    """If the entry of a Protobuf map takes up an index before a message: the normalized text in which none does."""


class Direction(StrEnum):
    """Which of two versions reads the data of the other."""

    BACKWARD = "BACKWARD"  # the new one reads
    FORWARD = "FORWARD"  # the old one reads


_DIRECTIONS: Final = {
    "NONE": (),
    "BACKWARD": (Direction.BACKWARD,),
    "FORWARD": (Direction.FORWARD,),
    "FULL": (Direction.BACKWARD, Direction.FORWARD),
}
LEVELS: Final = (*_DIRECTIONS, "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "FULL_TRANSITIVE")


def directions_of(level: str) -> tuple[Direction, ...]:
    """Returns what a level of compatibility asks for. An unknown one asks for both."""
    return _DIRECTIONS.get(level.removesuffix("_TRANSITIVE"), _DIRECTIONS["FULL"])


@dataclass(frozen=True, slots=True)
class Difference:
    """A change between two versions that can hurt a reader."""

    path: str
    """The field, as its users know it: `Order.address.zip`."""
    problem: str
    """Continues the path to a sentence: `is new and has no default`."""
    remedy: str
    """A sentence that says how to fix it."""
    is_incompatible: bool = True
    """False for a hazard: Confluent's registry accepts the change, but data can be lost or misread."""
    is_remark: bool = False
    """True for advice that is not even a hazard. It is shown with the hazards, and never refuses a version."""
    gives_wrong_value: bool = False
    """True for a hazard after which a field silently has the wrong value. Klamm refuses it, unlike Confluent."""
    kinds: tuple[str, ...] = ()
    """Avro's constants for an incompatibility, such as `TYPE_MISMATCH`. Programs look for them in messages."""

    @property
    def is_refused(self) -> bool:
        """True if Klamm's registry refuses the change by default."""
        return self.is_incompatible or self.gives_wrong_value

    @override
    def __str__(self) -> str:
        kinds = f" ({', '.join(self.kinds)})" if self.kinds else ""
        return f"{self.path} {self.problem}{kinds}. {self.remedy}"


def wrong_value(path: str, problem: str, remedy: str) -> Difference:
    """Returns a change that Confluent's rules accept, although a field then silently has the wrong value."""
    remedy += " If no reader will meet the other version's records, use the level NONE for this one version."
    return Difference(path, problem, remedy, is_incompatible=False, gives_wrong_value=True)
