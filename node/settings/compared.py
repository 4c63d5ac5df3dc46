"""What nodes publish about their settings only so that the status can name the nodes that disagree. Pure.

No common value can be in force for these settings: a broker cannot take over the logins of another one. Their entries
are stored with the cluster-wide settings of the node's file (cluster_wide.py), and a prefix says what each is about.
A node leaves out an entry that does not apply to it, such as one for a listener that it does not have.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from ...cluster.config_key import text_of
from ..security.authorization import Authorization

DATA: Final = "data:"
"""Precedes the name of a setting that can cost data. The entry has the setting's value."""
ACCESS: Final = "access:"
"""Precedes the name of a setting that decides who gets in. The entry has a fingerprint, because it may name users."""
PROTECTION: Final = "protection:"
"""Precedes a protection that a node has ("true") or lacks ("false"). A listener's name may follow after a colon."""

DEFAULT_ATTEMPTS: Final = DATA + "group.share.delivery.count.limit"
"""This entry is not compared, because a file that leaves the setting out can mean the same as one that has it.

Brokers publish it only for the controllers of the previous release, which would report its absence as a difference.
"""

CHECKS_ACLS: Final = PROTECTION + "acls"
DENIES_WITHOUT_ACL: Final = PROTECTION + "denial"
REQUIRES_LOGINS: Final = PROTECTION + "logins"
REQUIRES_TLS: Final = PROTECTION + "tls"
IDENTIFIES_NODES: Final = PROTECTION + "nodes"

ENTRIES_MAX: Final = 1_000
ENTRY_LENGTH_MAX: Final = 300


def is_compared(name: str) -> bool:
    """Returns True if a published entry is one of this module's."""
    return name.startswith((DATA, ACCESS, PROTECTION))


def fingerprint(value: object) -> str:
    """Returns a short text that is the same for equal values. The `repr` of the value must have no random order."""
    return hashlib.sha256(repr(value).encode()).hexdigest()[:16]


def authorization_entries(authorization: Authorization) -> dict[str, str]:
    """Returns the entries for the settings of ACLs, which brokers and controllers share."""
    if not authorization.enabled:
        return {CHECKS_ACLS: "false"}
    return {
        CHECKS_ACLS: "true",
        DENIES_WITHOUT_ACL: text_of(not authorization.allows_without_entries),
        ACCESS + "super.users": fingerprint(sorted(authorization.super_users)),
    }


def expected_protections(before: Collection[str], files: Sequence[Mapping[str, str]]) -> set[str]:
    """Returns the protections that every broker should have, given those that were expected before.

    A protection is expected from when all brokers have it until none has it. So a broker that lacks an expected one has
    lost it, or has joined without it, whereas one that still waits for its turn in a rolling restart is not to blame.
    """
    entries = [(name, text) for file in files for name, text in file.items() if name.startswith(PROTECTION)]
    present = {name for name, text in entries if text == "true"}
    lacking = {name for name, text in entries if text != "true"}
    return {name for name in present if name in before or name not in lacking}
