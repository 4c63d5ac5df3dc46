"""Suggests what a user meant by an unknown command or option.

Besides typos, it knows the words of Kafka's scripts, rpk, kcat and similar tools. A hint is only printed, never run,
and it never names a command that could delete more than the user asked for.
"""

from collections.abc import Collection
from difflib import SequenceMatcher, get_close_matches
from typing import Final

_OTHER_TOOLS: Final = {
    "cluster": "status",
    "console-consumer": "consume",
    "console-producer": "produce",
    "consumer-groups": "groups",
    "context": "profile",
    "delete-records": "topics trim",
    "get-offsets": "topics offsets",
    "health": "status",
    "lag": "groups describe",
    "leader-election": "partitions elect-leaders",
    "log-dirs": "broker disks",
    "metadata-quorum": "status",
    "mirror-maker": "migrate",
    "publish": "produce",
    "read": "consume",
    "reassign-partitions": "partitions reassign",
    "send": "produce",
    "server-start": "up",
    "server-stop": "down",
    "share-groups": "queues",
    "storage": "node format",
    "tail": "consume",
    "write": "produce",
}
"""Klamm's command for a word of another tool, in whichever group the word was typed."""
_COMMAND_GUESSES: Final = {
    "add": ("create", "grant"),
    "alter": ("add-partitions", "alter-config", "edit", "set", "update"),
    "create": ("add", "new"),
    "delete": ("remove", "rm"),
    "delete-offsets": ("offset-delete",),
    "describe": ("get", "info", "lag", "offsets", "show"),
    "down": ("stop",),
    "drain": ("decommission",),
    "reassign": ("move",),
    "register": ("add", "create"),
    "remove": ("delete", "revoke", "rm"),
    "reset": ("reset-offsets", "rewind", "seek"),
    "reset-offsets": ("reset", "rewind", "seek"),
    "set": ("add", "alter", "create", "update"),
    "setup": ("alter", "create"),
    "show": ("describe", "get"),
    "trim": ("deleterecords", "purge", "trim-prefix", "truncate"),
    "up": ("start",),
}
"""The words that people try for a command. A row applies in every group that has the command."""
_OPTION_GUESSES: Final = {
    "--bootstrap-servers HOST:PORT": ("--bootstrap", "--broker-list", "--zookeeper", "-b"),
    "--by-duration 1h": ("--since",),
    "--compression zstd": ("--compression-codec",),
    "--config NAME=VALUE": ("--add-config", "--set", "--topic-config"),
    "--execute": ("--force", "--yes", "-y"),
    "--exit-at-end": ("--exit", "--timeout-ms"),
    "--format '%k %s\\n'": ("--formatter", "--formatter-property", "--print-keys", "--property", "-K"),
    "--from-beginning": ("--beginning", "--earliest", "--oldest"),
    "--group NAME": ("--consumer-group", "--group-id", "-G"),
    "--isolation-level read_committed": ("--read-committed",),
    "--isolation-level read_uncommitted": ("--read-uncommitted",),
    "--key-separator :": ("--property", "--reader-property", "--separator", "-K"),
    "--max-messages 10": ("--count", "--limit", "--num", "-c"),
    "--profile NAME": ("--command-config", "--consumer.config", "--context", "--producer.config", "-F", "-X"),
    "--regex": ("--include", "--whitelist"),
    "--replication-factor 3": ("--replicas",),
    "--to-datetime TIME": ("--timestamp", "--to"),
    "--to-earliest": ("--earliest", "--from-beginning", "--oldest", "--to"),
    "--to-latest": ("--latest", "--newest", "--to"),
    "--to-offset N": ("--offset",),
    "--yes": ("--force", "--no-confirm"),
}
"""The names that people try for an option, by an example of it. A row applies to every command that has the option."""
_RANGE_GUESSES: Final = {
    "--offset -10": ("--last", "--tail"),
    "--timestamp -1h": ("--from", "--from-timestamp", "--since"),
    "--timestamp -2h:-1h": ("--to", "--to-timestamp", "--until"),
}
"""The same for `consume` alone. `topics trim` has these options too, but deletes what comes before that place."""
_DELETING: Final = ("abort", "clean", "delete", "drop", "give-up", "remove", "reset", "trim", "unregister")
"""The prefixes of the names of commands that cannot be undone."""
_TYPO_RATIO: Final = 0.8
"""Words that are more similar than this count as a typo. "clear" and "clean" do not."""


def suggest_commands(word: str, group: list[str], paths: list[str]) -> list[str]:
    """Returns the most likely commands for an unknown word.

    :param group: the words between "klamm" and the unknown one
    :param paths: all commands, such as "topics list"
    """
    word = word.lower().removeprefix("kafka-").removesuffix(".sh")
    inside = {path.split()[-1]: path for path in paths if path.split()[:-1] == group}
    for name, path in inside.items():
        # Outside a group, a command such as `reset` acts on the whole cluster.
        if word in _COMMAND_GUESSES.get(name, ()) and (group or not name.startswith(_DELETING)):
            return [path]
    if word in _OTHER_TOOLS:
        return [_OTHER_TOOLS[word]]
    namesakes = [path for path in paths if path.split()[-1] == word][:3]
    if namesakes and not group:
        return namesakes  # the user has left out the group
    near = get_close_matches(word, inside, n=2)
    if safe := [name for name in near if not name.startswith(_DELETING) or (name == near[0] and _is_typo(word, name))]:
        return [inside[name] for name in safe]
    if group and word.startswith(_DELETING):
        return []  # `klamm topics clean` is not meant to delete the whole cluster
    return namesakes


def suggest_options(name: str, command: str, options: Collection[str]) -> list[str]:
    """Returns examples of those of a command's `options` that do what `name` does in other tools."""
    if name in options:
        return []
    table = _OPTION_GUESSES | _RANGE_GUESSES if command == "consume" else _OPTION_GUESSES
    return [example for example, guesses in table.items() if name in guesses and example.split()[0] in options]


def as_question(suggestions: list[str]) -> str:
    """Returns " Did you mean `a` or `b`?" for the end of an error, or "" if there is no suggestion."""
    choices = " or ".join(f"`{suggestion}`" for suggestion in suggestions)
    return f" Did you mean {choices}?" if choices else ""


def _is_typo(word: str, name: str) -> bool:
    """Returns True if the word looks like a typo of the name.

    A longer word, such as "cleanup" for "clean", is not one.
    """
    is_longer = word.count("-") > name.count("-") or len(word) > len(name) + 1
    return not is_longer and SequenceMatcher(None, word, name).ratio() > _TYPO_RATIO
