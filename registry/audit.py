"""The registry's lines in the audit trail, which stays on at every log level."""

from typing import NamedTuple

from ..node.security.audit_trail import log_change
from ..proto.access_control import ANONYMOUS
from .records import Change, KeyType


class Author(NamedTuple):
    """Who asks for a change. `owner` is whose share of the size limit it uses; empty for a caller without a share."""

    principal: str = ANONYMOUS
    host: str = ""
    owner: str = ""


def log_registry_change(author: Author, change: Change, *, is_certain: bool) -> None:
    """Logs a change that is stored, or may be. It shows no schema and no metadata."""
    item = change.item
    value = change.value
    fields: dict[str, object] = {"subject": item.name}
    match item.type:
        case KeyType.SCHEMA:
            kind = "soft_delete_version" if value["deleted"] else "register_schema"
            fields |= {"version": item.version, "id": value["id"]}
        case KeyType.DELETE_SUBJECT:
            kind = "soft_delete_subject"
        case KeyType.CONFIG | KeyType.MODE:
            kind = f"set_schema_{item.type.lower()}"
            fields |= {key: "(hidden)" if isinstance(setting, dict) else setting for key, setting in value.items()}
        case KeyType.REMOVE if versions := [
            removed.version for removed in change.removes if removed.type is KeyType.SCHEMA
        ]:
            kind = "delete_versions_permanently"
            fields["versions"] = ",".join(map(str, versions))
        case KeyType.REMOVE:
            kind = f"remove_schema_{change.removes[0].type.lower()}"
            fields["subject"] = ",".join(removed.name for removed in change.removes)
        case _:
            return  # it only prepares a permanent delete
    log_change(author.principal, author.host, kind, fields if is_certain else fields | {"outcome": "unknown"})
