"""The result of a restore."""

from dataclasses import dataclass, field
from typing import NamedTuple


@dataclass(slots=True)
class Restored:
    """What a restore has done."""

    topics: int = 0
    records: int = 0
    ends: dict[str, tuple[int, ...]] = field(default_factory=dict)  # of each topic that this or an earlier run filled
    groups: int = 0
    acls: int = 0
    acls_left_out: int = 0  # because the cluster has no authorizer, and the user has accepted that
    quotas: int = 0
    passwords: int = 0  # of how many users
    permissions_back: list[str] = field(default_factory=list)  # the ACLs and users that the cluster has got, in words
    permissions_left_out: list[str] = field(default_factory=list)  # those that it lacks, and that were not asked for
    users: list[str] = field(default_factory=list)  # who needs a new password
    incomplete: list[str] = field(default_factory=list)  # topics whose last backup was not finished
    has_old_offsets: bool = False  # the last backup has not saved those of groups
    hidden_topics: int = 0  # how many a whole restore lacks, because ACLs hid them from the last backup
    hidden_groups: int = 0
    deleted: list[str] = field(default_factory=list)  # what was left out because the old cluster had deleted it
    lack_oldest: list[str] = field(default_factory=list)  # existing topics without deleted records that were asked for
    lack_files: list[str] = field(default_factory=list)  # topics of which the backup has lost records
    left_out: list[str] = field(default_factory=list)  # what damaged or missing files had: offsets, or passwords
    manifest_damage: str | None = None
    may_lack_deletions: list[str] = field(default_factory=list)  # compacted topics in which deleted keys may be back
    expired: list[str] = field(
        default_factory=list
    )  # existing topics whose retention has deleted records of the backup
    expiring: dict[str, Expiry] = field(default_factory=dict)  # restored topics whose retention is going to
    moved: list[str] = field(default_factory=list)  # a line for each group and partition with other next records
    unknown_authors: list[str] = field(default_factory=list)  # a message for each group that has lost settings by that
    settings_refused: list[str] = field(default_factory=list)  # whose settings the cluster has not taken, and why
    groups_refused: list[str] = field(default_factory=list)  # groups that could not be changed, and why
    settings_left_out: dict[str, str] = field(default_factory=dict)  # cluster-wide ones that this cluster has not


class Expiry(NamedTuple):
    """How many of the records that a restore brings back are beyond the retention of their topic."""

    expired: int
    total: int
