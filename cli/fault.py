"""`klamm fault ...`: injects faults into the requests of a cluster of `klamm up --testing`."""

import shlex
import sys
from collections.abc import Mapping
from dataclasses import asdict, fields
from typing import Annotated, Any, Final, get_args

import typer

from ..deploy.control.fault import Fault
from ..deploy.control.fault_table import FaultStatus
from ..deploy.control.remote import RemoteControl
from ..deploy.control.rule_check import check_broker
from ..deploy.control.timeline import why_not_hit
from ..deploy.machine.standing_cluster import load_test_cluster
from ..deploy.machine.waiting import WAIT_SECONDS_MAX
from ..faults.fault_rule import Action, ActionKind, FaultRule, Selector
from ..testing.bad_record import VALUES
from ..testing.fault_command import as_arguments
from .commands import command_group
from .control import (
    CHECK_FAILED,
    Api,
    Broker,
    Client,
    Group,
    Partition,
    Subject,
    Topic,
    TransactionalId,
    User,
    control_of,
    request_as_json,
)
from .folder import FOLDER, Folder
from .terminal.output import Json, fail, print_json, print_table, say

commands = command_group()

_ALL: Final = "all"
_NO_PROGRAM: Final = (
    "this action needs a program that `klamm check` has started. Here, use --hold, and then `klamm fault wait`, kill "
    "your program, and `klamm fault drop`"
)

FaultId = Annotated[int | None, typer.Argument(metavar="[ID]", help="The number of the fault. Default: the newest.")]


def _flag(name: str, help_text: str) -> Any:
    return typer.Option(name, help=help_text)


def _seconds(help_text: str) -> Any:
    return typer.Option(metavar="SECONDS", help=help_text)


@commands.command("add")
def add_fault(
    api: Api = None,
    topic: Topic = None,
    partition: Partition = None,
    group: Group = None,
    transactional_id: TransactionalId = None,
    subject: Subject = None,
    client: Client = None,
    user: User = None,
    broker: Broker = None,
    nth: Annotated[int, typer.Option(help="The first matching request that is hit, counted from now.")] = 1,
    times: Annotated[str, typer.Option(metavar="N|all", help="How many requests are hit.")] = "1",
    rate: Annotated[float, typer.Option(help="The share of the matching requests that is hit.")] = 1.0,
    seed: Annotated[int, typer.Option(help="Decides which requests --rate picks.")] = 0,
    error: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Action: answer with this Kafka error, or a registry's HTTP status."),
    ] = None,
    lose_request: Annotated[bool, _flag("--lose-request", "Action: disconnect instead of doing the work.")] = False,
    lose_response: Annotated[bool, _flag("--lose-response", "Action: do the work, then disconnect.")] = False,
    no_response: Annotated[bool, _flag("--no-response", "Action: do the work, and never answer.")] = False,
    delay: Annotated[float | None, _seconds("Action: wait this long.")] = None,
    outage: Annotated[float | None, _seconds("Action: answer none of these requests for this long.")] = None,
    late: Annotated[float | None, _seconds("Action: disconnect, and do the work this much later.")] = None,
    throttle: Annotated[float | None, _seconds("Action: tell the client to slow down, as a quota does.")] = None,
    hold: Annotated[bool, _flag("--hold", "Action: keep the request until `klamm fault release` or `drop`.")] = False,
    evict: Annotated[bool, _flag("--evict", "Action: first remove the client from its group.")] = False,
    rebalance: Annotated[bool, _flag("--rebalance", "Action: first begin a rebalance.")] = False,
    move_leader: Annotated[bool, _flag("--move-leader", "Action: first give the partition to another broker.")] = False,
    move_coordinator: Annotated[
        bool, _flag("--move-coordinator", "Action: first give the group to another broker.")
    ] = False,
    kill_broker: Annotated[bool, _flag("--kill-broker", "Action: kill the broker, and start it again.")] = False,
    lose_broker: Annotated[
        bool, _flag("--lose-broker", "Action: the same, after the broker has done the work without the others.")
    ] = False,
    bad_record: Annotated[
        str | None, typer.Option(metavar="|".join(VALUES), help="Action, for Produce: first write a bad record.")
    ] = None,
    kill: Annotated[bool, typer.Option("--kill", hidden=True)] = False,  # only `klamm check` has a program to kill
    second_copy: Annotated[bool, typer.Option("--second-copy", hidden=True)] = False,
    kill_after: Annotated[float | None, typer.Option(hidden=True)] = None,
    after_work: Annotated[
        bool, _flag("--after-work", "With --error, --delay, --hold or --kill-broker: do the work first.")
    ] = False,
    whole_response: Annotated[
        bool, _flag("--whole-response", "With --error: for the response, not for its partitions.")
    ] = False,
    folder: Folder = FOLDER,
    as_json: Json = False,
) -> None:
    """Add a fault: choose the requests, and one action."""
    rule = _rule_of(locals())
    if rule.action.needs_program:
        fail(_NO_PROGRAM, code=2)
    with control_of(folder) as control:
        check_broker(broker, load_test_cluster(folder).layout)
        fault_id = control.add_interruption(rule) if rule.action.interrupts else control.add(rule)
        if as_json:
            print_json(_as_json(control.status(fault_id)))
        else:
            print(f"Added fault {fault_id}: {as_arguments(rule)}")


def parse_fault(text: str) -> FaultRule:
    """Reads what follows `klamm fault add`.

    :raises CommandLineError: it has another form
    """
    try:
        words = shlex.split(text.strip().removeprefix("klamm fault add"))
    except ValueError as error:
        raise typer.BadParameter(f"{text!r}: {error}") from None
    group: Any = typer.main.get_command(commands)
    return _rule_of(group.commands["add"].make_context("klamm fault add", words).params)


@commands.command("list")
def list_faults(folder: Folder = FOLDER, as_json: Json = False) -> None:
    """List the faults, and how many requests each has hit."""
    with control_of(folder) as control:
        faults = control.faults()
        if as_json:
            print_json([_as_json(fault) for fault in faults])
        elif faults:
            rows = [(fault.id, as_arguments(fault.rule), fault.matched, fault.hits, _state(fault)) for fault in faults]
            print_table(("ID", "FAULT", "MATCHED", "HITS", "STATE"), rows)
        else:
            say("There are no faults. Add one with: klamm fault add")


@commands.command("wait")
def wait_for_fault(
    fault_id: FaultId = None,
    hits: Annotated[int, typer.Option(min=1, help="The number of requests that it must have hit.")] = 1,
    timeout: Annotated[float, typer.Option(min=0, max=1e6, metavar="SECONDS", help="How long to wait.")] = (
        WAIT_SECONDS_MAX
    ),
    folder: Folder = FOLDER,
    as_json: Json = False,
) -> None:
    """Wait until a fault has hit a request, or holds one.

    The exit code is 3 if it does not in time.
    """
    with control_of(folder) as control:
        fault = _find(control, fault_id)
        try:
            if fault.rule.action.interrupts:
                request = control.wait_for_interruption(fault.id, hits, timeout)
            else:
                request = Fault(control, fault.id, fault.rule).wait(hits, timeout_s=timeout)
        except TimeoutError:
            now = control.status(fault.id)
            why = "it was removed" if now.is_removed else f"waited {timeout:g} s in vain"
            fail(f"{why}: {_named(now)}: {_progress(control, now)}", code=CHECK_FAILED)
        else:
            if as_json:
                print_json(request_as_json(request))
            else:
                verb = "holds" if fault.rule.action.kind == "hold" else "has hit"
                place = "the schema registry" if request.is_for_registry else f"broker {request.broker}"
                say(f"Fault {fault.id} {verb} {request.api} of client {request.client!r} at {place}.")


@commands.command("release")
def release_requests(fault_id: FaultId = None, folder: Folder = FOLDER) -> None:
    """Release the requests that a fault holds.

    The exit code is 3 if it holds none.
    """
    with control_of(folder) as control:
        say(f"Released {_release(control, fault_id, drop=False)}.")


@commands.command("drop")
def drop_requests(fault_id: FaultId = None, folder: Folder = FOLDER) -> None:
    """Close the connections of the requests that a fault holds.

    The exit code is 3 if it holds none.
    """
    with control_of(folder) as control:
        say(f"Dropped {_release(control, fault_id, drop=True)}.")


@commands.command("remove")
def remove_fault(fault_id: FaultId = None, folder: Folder = FOLDER) -> None:
    """Remove a fault. Requests that it holds are released."""
    with control_of(folder) as control:
        fault = _find(control, fault_id)
        control.remove(fault.id)
        say(f"Removed {_named(fault)}.")


@commands.command("clear")
def clear_faults(
    allow_unfired: Annotated[bool, _flag("--allow-unfired", "Ignore faults that never fired.")] = False,
    folder: Folder = FOLDER,
) -> None:
    """Remove all faults, as at the end of a test.

    The exit code is 3 if one never fired or could not be carried out, because the test then did not cover it.
    """
    with control_of(folder) as control:
        ids = [fault.id for fault in control.faults()]
        control.clear()
        say(f"Removed {len(ids)} fault{'' if len(ids) == 1 else 's'}.")
        unfired = [fault for fault in map(control.status, ids) if not fault.hits and not allow_unfired]
        problems = [f"{_named(fault)} never fired: {_progress(control, fault)}" for fault in unfired]
        problems += control.end_interruptions()
    for problem in problems:
        say(f"klamm: {problem}", sys.stderr)
    if problems:
        raise typer.Exit(CHECK_FAILED)


def _count(text: str) -> int | None:
    if text == _ALL:
        return None
    if not (text.isascii() and text.isdigit()):
        raise typer.BadParameter(f"{text!r} must be a number, or {_ALL}", param_hint="--times")
    return int(text)


def _rule_of(options: Mapping[str, Any]) -> FaultRule:
    """Builds a rule from the options, which are named after the selector's fields and the kinds of actions."""
    selection = {field.name: options[field.name] for field in fields(Selector)}
    selection["times"] = _count(options["times"])
    kinds = [kind for kind in get_args(ActionKind) if options[kind] is not None and options[kind] is not False]
    if len(kinds) != 1:
        shown = (kind for kind in kinds or get_args(ActionKind) if not Action(kind=kind).needs_program)
        names = ", ".join("--" + kind.replace("_", "-") for kind in shown)
        raise typer.BadParameter(f"a fault has one action; choose one of {names}")
    [kind] = kinds
    if kind == "bad_record" and (options["api"] != "Produce" or options[kind] not in VALUES):
        raise typer.BadParameter(f"it needs Produce, and one of {', '.join(VALUES)}", param_hint="--bad-record")
    seconds = options["kill_after" if kind == "kill" else kind]
    action = Action(
        kind=kind,
        error=options["error"],
        record=options["bad_record"],
        seconds=seconds if isinstance(seconds, float) else None,
        after_work=options["after_work"],
        whole_response=options["whole_response"],
    )
    return FaultRule(Selector(**selection), action)


def _find(control: RemoteControl, fault_id: int | None) -> FaultStatus:
    """Returns the fault with this id, or by default the newest one that was not removed.

    :raises ValueError: there is no such fault
    """
    if fault_id is not None:
        return control.status(fault_id)
    present = [fault for fault in control.faults() if not fault.is_removed]
    if not present:
        raise ValueError("there is no fault; add one with: klamm fault add")
    return present[-1]


def _release(control: RemoteControl, fault_id: int | None, *, drop: bool) -> str:
    """Returns how many requests it held, in words."""
    fault = _find(control, fault_id)
    if fault.rule.action.kind != "hold":
        raise ValueError(f"{_named(fault)} holds no requests; only one with --hold does")
    if not fault.held:
        fail(f"{_named(fault)} holds no request now; wait for one with: klamm fault wait {fault.id}", code=CHECK_FAILED)
    control.release(fault.id, drop=drop)
    return f"{len(fault.held)} request{'' if len(fault.held) == 1 else 's'}"


def _progress(control: RemoteControl, fault: FaultStatus) -> str:
    return why_not_hit(fault, control.requests())


def _named(fault: FaultStatus) -> str:
    return f"fault {fault.id} ({as_arguments(fault.rule)})"


def _state(fault: FaultStatus) -> str:
    if fault.is_removed:
        return "removed"
    if fault.held:
        return "holding"
    if fault.hits and fault.rule.action.kind == "outage":
        return "begun"
    return "done" if fault.hits == fault.rule.selector.times else "armed"


def _as_json(fault: FaultStatus) -> dict[str, Any]:
    counts = {"matched": fault.matched, "hits": fault.hits, "held": len(fault.held)}
    return {"id": fault.id, "state": _state(fault), **counts, **asdict(fault.rule)}
