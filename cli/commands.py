"""What all groups of commands have in common: they load a command when it is called, and accept other spellings.

    klamm topics --create --topic orders      is    klamm topics create orders
    klamm groups --describe --group billing   is    klamm groups describe billing
    klamm topic ls -o json --brokers a:9192   is    klamm topics list --json --bootstrap-servers a:9192

For an unknown command or option, they suggest the likely one (hints.py).
"""

from collections.abc import Iterator
from functools import partial
from importlib import import_module
from itertools import islice
from typing import Any, Final, override

import typer
from typer.core import TyperCommand, TyperGroup

from ..base.escaping import Lines, error_lines
from ..deploy.machine.errors import DeployError
from .examples import add_examples
from .hints import as_question, suggest_commands, suggest_options
from .invalid_values import reword_invalid_value
from .terminal.output import PROFILE
from .terminal.suggestions import naming_cluster, with_cluster

CommandLineError: Final[Any] = typer.BadParameter.__mro__[2]
"""The class of all errors in what a user typed. It is typer's copy of click's."""
_SHORT_NAMES: Final = {"ls": "list"}
_OPTIONS_FOR_ARGUMENTS: Final = {
    "--add-config": ("settings",),
    "--config": ("settings",),
    "-c": ("settings",),
    "--topic": ("topic", "topics", "name", "names"),
    "--group": ("group", "groups"),
}


def command_group() -> typer.Typer:
    """Returns an empty group of commands. Its name and its summary are in `app.py`."""
    return typer.Typer(no_args_is_help=True, cls=Commands)


class LazyCommand(TyperCommand):
    """Stands in for a command, or a group of commands, in help and completion until it is called.

    :param target: "module:name" of its function or its `command_group()`, in this package
    :param summary: the help of a group, or the first sentence of a function's docstring
    """

    def __init__(self, name: str, target: str, summary: str) -> None:
        super().__init__(name, help=summary)
        self._target = target

    def load(self) -> Any:
        """Imports the module, and returns the real command."""
        module, _, attribute = self._target.partition(":")
        target = getattr(import_module(f".{module}", __package__), attribute)
        # The parent's commands inherit its plain style of help.
        parent = typer.Typer(add_completion=False, rich_markup_mode=None)
        if isinstance(target, typer.Typer):
            parent.add_typer(target, name=self.name, help=self.help)
        else:
            parent.command(self.name)(target)
        parent.callback()(lambda: None)  # without a callback, typer makes no group for a single command
        group: Any = typer.main.get_command(parent)
        command = group.commands[self.name]
        add_examples(command)
        return command


class Commands(TyperGroup):
    """A group of commands."""

    def load(self, name: str) -> Any:
        """Returns the command with its options and subcommands, or None if there is none with this name."""
        command = self.commands.get(name)
        if isinstance(command, LazyCommand):
            command = self.commands[name] = command.load()
        return command

    @override
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Accepts `--create` for the command `create`, as Kafka's tools have it, and --profile before the command."""
        if ctx.parent is None and args[:1] == ["version"]:
            args = ["--version", *args[1:]]
        if args[:1] == ["help"]:
            args = [*args[1:2], "--help"]  # further words could make `run` start a program
        if args and args[0].partition("=")[0] == "--profile" and "--" not in args:
            count = 1 if "=" in args[0] else 2
            args = [*args[count:], *args[:count]]
        if ctx.parent is not None and args and args[0] not in self.commands:
            for position, word in enumerate(args):
                if word.startswith("--") and word[2:] in self.commands:
                    args = [word[2:], *args[:position], *args[position + 1 :]]
                    break
        return super().parse_args(ctx, args)

    @override
    def invoke(self, ctx: Any) -> Any:
        """Runs the command."""
        try:
            return super().invoke(ctx)
        except DeployError as error:
            # The error is printed later, when the options are no longer known.
            error.args = (Lines(with_cluster(error_lines(error))),)
            raise
        except CommandLineError as error:
            if hasattr(error, "option_name") and error.ctx is not None:
                _fail_with_hint(error.ctx, error.option_name)
            reword_invalid_value(error)
            raise

    @override
    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Finds the command, or names the one that was meant."""
        name = self._full_name(args)
        command = self.load(name)
        if command is not None:
            rest = _take_profile(ctx, command, list(_respelled(ctx, command, args[1:])))
            if _takes_cluster(command) and (options := _cluster_options(ctx, rest)):
                name_cluster_in_suggestions(ctx, options)
            return super().resolve_command(ctx, [name, *_as_arguments(command, _with_values(command, rest))])
        if not ctx.resilient_parsing and not args[0].startswith("-"):
            root = ctx.find_root()
            here = ctx.command_path[len(root.command_path) :].split()
            meant = suggest_commands(name, here, [" ".join(path) for path in _paths(root.command)])
            hint = as_question([f"{root.command_path} {path}" for path in meant])
            ctx.fail(f"No such command {args[0]!r}.{hint}")
        return super().resolve_command(ctx, args)

    def _full_name(self, args: list[str]) -> str:
        """Returns the name of the command that the first word stands for. A group can be singular or plural."""
        word, following = (_SHORT_NAMES.get(word, word) for word in [*args, ""][:2])
        other = word.removesuffix("s") if word.endswith("s") else f"{word}s"
        group = self.load(other)
        # Both may exist: `klamm brokers` is a list, and `klamm broker` has the commands.
        is_meant = isinstance(group, Commands) and (word not in self.commands or following in group.commands)
        return other if is_meant else word


def _respelled(ctx: Any, command: Any, args: list[str]) -> Iterator[str]:
    """Turns `-o json` into --json, and `--brokers HOST:PORT` into --bootstrap-servers.

    Some commands have their own -o, --output, --format or --brokers. Those have no use for such values.
    """
    options = {
        name: parameter
        for parameter in command.params
        if parameter.param_type_name == "option"
        for name in parameter.opts
    }
    prints_json = any(parameter.name == "as_json" for parameter in command.params)
    words = iter(args)
    for word in words:
        name, has_value, value = ("-o=json" if word == "-ojson" else word).partition("=")
        is_format = prints_json and name in ("-o", "--output", "--format")
        is_servers = name == "--brokers" and "--bootstrap-servers" in options
        takes_value = is_format or is_servers or (name in options and not options[name].is_flag)
        rest = list(islice(words, 1)) if takes_value and not has_value else []
        value = rest[0] if rest else value
        if word == "--":
            yield from (word, *words)
        elif is_format and value == "json":
            yield "--json"
        elif is_format and name not in options and not ctx.resilient_parsing:
            ctx.fail(f"Option {name!r} takes only the value json.")
        elif is_servers and (name not in options or ":" in value):
            yield from ("--bootstrap-servers", value) if has_value or rest else ("--bootstrap-servers",)
        else:
            yield from (word, *rest)


def _fail_with_hint(ctx: Any, option: str) -> None:
    """Fails with Klamm's name for an option of another tool. Returns for any other option, which typer explains."""
    options = {name for parameter in ctx.command.params for name in parameter.opts}
    if _takes_cluster(ctx.command):
        options.add("--profile")
    if examples := suggest_options(option, ctx.command.name, options):
        ctx.fail(f"No such option: {option}.{as_question(examples)}")


def _takes_cluster(command: Any) -> bool:
    return any(parameter.name in ("bootstrap_servers", "registry_url") for parameter in command.params)


def name_cluster_in_suggestions(ctx: Any, options: list[str]) -> None:
    """Adds these options to each suggested command that can reach any cluster, until this command has ended."""
    root = ctx.find_root()
    root.with_resource(naming_cluster(options, partial(_count_command_words, root.command)))


def _cluster_options(ctx: Any, args: list[str]) -> list[str]:
    """Returns the options with which the user has named the cluster."""
    servers = []
    for word, following in zip(args, [*args[1:], ""], strict=False):
        option, has_value, value = word.partition("=")
        if option in ("--bootstrap-servers", "--bootstrap-server"):
            servers = ["--bootstrap-servers", value if has_value else following]
    return [*servers, "--profile", ctx.meta[PROFILE]] if ctx.meta.get(PROFILE) else servers


def _count_command_words(group: Any, words: list[str]) -> int:
    """Returns how many of the first words name a command that can reach any cluster; 0 if they name none."""
    for count, word in enumerate(words, start=1):
        group = group.load(word)
        if not isinstance(group, Commands):
            return count if group is not None and _takes_cluster(group) else 0
    return 0


def _take_profile(ctx: Any, command: Any, args: list[str]) -> list[str]:
    """Takes --profile from a command that has --bootstrap-servers or --registry-url. Notes it, and returns the rest."""
    if not _takes_cluster(command):
        return args
    words = iter(args)
    rest: list[str] = []
    for word in words:
        if word == "--":
            return [*rest, word, *words]
        option, has_value, value = word.partition("=")
        if option != "--profile":
            rest.append(word)
            continue
        ctx.meta[PROFILE] = value if has_value else next(words, "")
        if not ctx.meta[PROFILE] and not ctx.resilient_parsing:
            ctx.fail("Option '--profile' requires a name. See `klamm profile list`.")
    return rest


def _with_values(command: Any, args: list[str]) -> list[str]:
    """Gives an option such as `--bucket [URL]` an empty value if it has none. typer has no optional values."""
    optional = {
        option for parameter in command.params if str(parameter.metavar).startswith("[") for option in parameter.opts
    }
    pairs = zip(args, [*args[1:], "-"], strict=False)
    return [f"{word}=" if word in optional and following.startswith("-") else word for word, following in pairs]


def _as_arguments(command: Any, args: list[str]) -> list[str]:
    """Turns `--topic orders` into `orders` if the command takes the topic as an argument."""
    options = {option for parameter in command.params for option in parameter.opts}
    names = {parameter.name for parameter in command.params if parameter.param_type_name == "argument"}
    for option, arguments in _OPTIONS_FOR_ARGUMENTS.items():
        if option not in options and names.intersection(arguments):
            args = [word.removeprefix(f"{option}=") for word in args if word != option]
    return args


def _paths(group: Any, above: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    for name in list(group.commands):
        command = group.load(name)
        if not command.hidden:
            yield (*above, name)
            if hasattr(command, "commands"):
                yield from _paths(command, (*above, name))
