"""The result of a backup."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class Copied:
    """What a backup has added."""

    topics: int = 0
    records: int = 0
    passwords: int = 0  # of how many users
    hidden_topics: int = 0  # how many are missing from a backup of the whole cluster, because ACLs hide them
    hidden_groups: int = 0
    missed: int = 0  # offsets that the cluster had deleted before they were copied
    gaps: dict[str, int] = field(default_factory=dict)
    """The same by topic, without the repartition topics of Kafka Streams. Later backups do not report them again."""
    skipped: list[str] = field(default_factory=list)
    """What could not be copied, and why. The next backup tries again."""
    renamed: dict[str, str] = field(default_factory=dict)
    """Topics that were created again, or whose logs were truncated: the names that their old copies have now."""
    deleted: list[str] = field(default_factory=list)
    """Topics that were deleted during the backup. It keeps what earlier ones have copied of them."""
    afresh: list[str] = field(default_factory=list)
    """Partitions that were copied again, because compaction may have removed a tombstone before it was copied."""
    repaired: list[str] = field(default_factory=list)
    """The offsets that damaged files had lost, and that were copied again."""
    secret_settings: list[str] = field(default_factory=list)
    """The names of the settings that were left out because they hold secrets."""
    lost: list[str] = field(default_factory=list)
    """The offsets that damaged files had lost, and that the cluster no longer has. Later backups do not report them
    again, but a restore does.
    """
    manifest_damage: str | None = None
