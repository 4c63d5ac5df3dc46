"""`klamm check -- COMMAND`: runs the fault explorer on a test in any language, with a cluster of its own."""

import sys
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ..base.escaping import error_lines
from ..deploy.control.rule_check import check_broker, check_rule
from ..faults.fault_rule import FaultRule
from ..testing.explorer.options import OUTAGE_SECONDS_DEFAULT, SEEDS_DEFAULT, Options, read_options
from ..testing.explorer.report import findings_lines, headline, run_line, summary_lines
from ..testing.explorer.search import Exploration, Runner, explore
from ..testing.explorer.trial import Cause, Run, Trial
from ..testing.fault_command import as_command
from ..testing.options import TopicOptions, parse_settings, parse_topics, parse_variables
from .arguments import parse_each, plain_settings
from .control import CHECK_FAILED
from .fault import parse_fault
from .terminal.output import client_errors, fail, say

if TYPE_CHECKING:
    from ..testing.kit import Kit

Texts = list[str] | None


def _repeated(name: str, metavar: str, help_text: str) -> Any:
    return typer.Option(name, metavar=metavar, help=f"{help_text} May be repeated.")


def check(
    command: Annotated[list[str], typer.Argument(metavar="COMMAND", help="The test, after --. Exit code 0 is a pass.")],
    programs: Annotated[
        Texts, _repeated("--run", "LINE", "A program that runs beside the test, and is killed and restarted by faults.")
    ] = None,
    topics: Annotated[Texts, _repeated("--topic", "TEXT", 'A topic for each run, as in "orders partitions=3".')] = None,
    variables: Annotated[
        Texts, _repeated("--env", "NAME", "Another environment variable to set to the address.")
    ] = None,
    settings: Annotated[Texts, _repeated("--setting", "NAME=VALUE", "A setting of the cluster.")] = None,
    brokers: Annotated[int, typer.Option(min=1, max=100, help="The number of brokers.")] = 3,
    seconds: Annotated[
        float | None, typer.Option(help="Stop after this time, once each kind of fault is tried. Default: 60.")
    ] = None,
    runs: Annotated[int | None, typer.Option(help="Try at most this many faults.")] = None,
    seeds: Annotated[int, typer.Option(help="The number of mixtures of faults.")] = SEEDS_DEFAULT,
    seed: Annotated[int, typer.Option(help="The seed of the first mixture.")] = 0,
    outage_seconds: Annotated[
        float, typer.Option(help="How long a reader and a writer get no answer in an outage.")
    ] = OUTAGE_SECONDS_DEFAULT,
    only: Annotated[Texts, _repeated("--only", "KIND", "Try only faults of this kind.")] = None,
    skip: Annotated[Texts, _repeated("--skip", "KIND", "Do not try faults of this kind.")] = None,
    also: Annotated[Texts, _repeated("--also", "KIND", "Also try faults of this kind.")] = None,
    clients: Annotated[Texts, _repeated("--client", "ID", "Hit only the requests of this client id.")] = None,
    inputs: Annotated[
        Texts,
        _repeated("--input", "TOPIC", "A topic that the test writes to. It gets bad records, and no other faults."),
    ] = None,
    keep_going: Annotated[
        bool, typer.Option("--keep-going", help="Continue after a failure, and list each cause.")
    ] = False,
    faults: Annotated[
        Texts,
        _repeated("--fault", "TEXT", "Do not search: run once with this fault, written as for `klamm fault add`."),
    ] = None,
    timeout: Annotated[float, typer.Option(min=0, metavar="SECONDS", help="A run fails after this time.")] = 120,
) -> None:
    """Search for the fault that makes a test fail.

    The test runs again and again, and finds an empty cluster at $KAFKA_BOOTSTRAP_SERVERS. The exit code is 3 if a run
    has failed.
    """
    from ..testing.explorer.command_runner import CommandRunner
    from ..testing.kit import Kit  # imported here, because it imports grpc

    trial = tuple(map(parse_fault, faults or ()))
    try:
        kinds: dict[str, Any] = {"only": only, "skip": skip, "also": also, "clients": clients, "inputs": inputs}
        given = {name: value for name, value in kinds.items() if value}
        options = read_options(
            seconds=seconds,
            runs=runs,
            seeds=seeds,
            seed=seed,
            outage_seconds=outage_seconds,
            keep_going=keep_going,
            **given,
        )
        wanted = parse_each(parse_topics, topics, "--topic", "orders partitions=3")
        wanted = [replace(spec, settings=plain_settings(spec.settings.items(), "--topic")) for spec in wanted]
        templates = parse_each(parse_variables, variables, "--env", "KAFKA_BROKERS")
        for rule in trial:
            check_rule(rule)
        pairs = parse_each(parse_settings, settings, "--setting", "num.partitions=3").items()
        kit = Kit(brokers=brokers, settings=plain_settings(pairs, "--setting"), spare=False)
        for rule in trial:
            check_broker(rule.selector.broker, kit.cluster.layout)
    except ValueError as error:
        fail(error_lines(error), code=2)
    if any(rule.action.needs_program for rule in trial) and not programs:
        fail("this fault needs a program; name it with --run", code=2)
    with client_errors(), kit:
        _prepare(kit, wanted, templates)
        runner = CommandRunner(kit, command, programs or (), timeout)
        has_failed = _replay(runner, trial) if trial else _print_results(_explore(runner, options, bool(programs)))
    raise typer.Exit(CHECK_FAILED if has_failed else 0)


def _prepare(kit: Kit, topics: list[TopicOptions], variables: dict[str, str]) -> None:
    kit.core.variables = variables
    for topic in topics:
        kit.topic(topic.name, topic.partitions, replicas=topic.replicas, settings=topic.settings)
    kit.core.declare_topics()


def _print_run(trial: Trial, run: Run) -> None:
    print(run_line(trial, run, _spell), file=sys.stderr, flush=True)


def _explore(runner: Runner, options: Options, has_programs: bool) -> Exploration:
    # These two kinds of faults may fail a correct test, and an exit code cannot tell that from a bug.
    unclear = {} if options.inputs else {"bad_record": "No bad record was tried: name the input with --input."}
    unclear |= {} if has_programs else {"refusal": "No write was refused: name the program with --run."}
    unclear = {family: note for family, note in unclear.items() if family in options.families - options.named}
    options = replace(options, families=options.families.difference(unclear))
    exploration = explore(runner, options, on_run=_print_run)
    exploration.notes += tuple(unclear.values())
    return exploration


def _print_results(exploration: Exploration) -> bool:
    lines = summary_lines(exploration, _spell)
    lines[0] = f"{lines[0].capitalize()}."
    for finding in exploration.findings[:1]:
        _print_details(finding.run)
        lines += ["", *findings_lines(exploration, _spell)]
        if finding.cause:
            arguments = " ".join(
                f'--fault "{_spell(fault).removeprefix("klamm fault add ")}"' for fault in finding.cause
            )
            what = "it" if len(exploration.findings) == 1 else "the first"
            lines.append(f"To see {what} again, add to this command: {arguments}")
    print("\n".join(lines))
    return bool(exploration.findings)


def _replay(runner: Runner, trial: Trial) -> bool:
    run = runner(trial, None)
    _print_run(trial, run)
    if run.failure is not None:
        _print_details(run)
        say(headline(run))
    for cause in trial:
        if cause not in run.fired:
            say(f"This fault never fired: {_spell(cause)}")
    return run.failure is not None or run.fired != trial


def _print_details(run: Run) -> None:
    for title, text in run.details or ():
        print(f"--- {title} ---\n{text}\n")


def _spell(cause: Cause) -> str:
    assert isinstance(cause, FaultRule)  # the others need `Topic.seed`
    return as_command(cause)
