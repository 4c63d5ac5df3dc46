"""Says why an internal topic is not deleted by an ordinary request, for `Admin`, the command and the console. Pure."""

from collections.abc import Collection, Iterable

from .structs import TopicInfo


def reason_not_to_delete(names: Collection[str], topics: Iterable[TopicInfo]) -> str | None:
    """Returns a sentence without its end, to which the caller adds how to insist, or None if no topic is internal."""
    internal = sorted(topic.name for topic in topics if topic.is_internal and topic.name in names)
    if not internal:
        return None
    return (
        f"the brokers keep the state of all groups, queues or transactions in {' and '.join(internal)}, and all of it "
        "would be lost. Delete single groups instead"
    )
