"""`klamm sink`, which copies a topic into an Iceberg table."""

import logging
import signal
import threading
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from ..base.escaping import Lines
from ..base.install_advice import install_advice
from ..base.units import parse_duration_ms
from ..base.wording import count_of
from ..deploy.machine.errors import DeployError
from ..kafka_client.client_settings import read_properties
from .arguments import reading_option
from .chosen_registry import RegistryUrl, known_registry, registry_errors
from .completion import complete_topic
from .terminal.output import BootstrapServers, reachable_servers, say


def _option(text: str, *names: str, metavar: str | None = None) -> Any:
    return typer.Option(*names, help=text, metavar=metavar)


@registry_errors()
def sink(
    context: typer.Context,
    topic: Annotated[str, typer.Argument(help="The topic to copy.", autocompletion=complete_topic)],
    folder: Annotated[str | None, typer.Argument(help="A local folder for the table and its catalog.")] = None,
    catalog: Annotated[
        str | None, _option("A catalog in .pyiceberg.yaml, instead of a folder.", metavar="NAME")
    ] = None,
    table: Annotated[str | None, _option("Default: default.TOPIC.", metavar="[NAMESPACE.]NAME")] = None,
    upsert: Annotated[
        bool | None, _option("Keep the last record of each key. Default: for a compacted topic.", "--upsert/--append")
    ] = None,
    every: Annotated[str, _option("The time between commits.", metavar="DURATION")] = "60s",
    exit_at_end: Annotated[bool, _option("Stop at the last record that exists now.", "--exit-at-end", "-e")] = False,
    upkeep: Annotated[bool, _option("Merge small files, expire snapshots, and delete unused files.")] = True,
    skip_missing: Annotated[
        bool, _option("Go on if records or tombstones were deleted unread.", "--skip-missing")
    ] = False,
    accept_differences: Annotated[
        bool, _option("Go on if rows differ from the database of Debezium's events.", "--accept-differences")
    ] = False,
    columns: Annotated[str | None, _option("Only these fields of the values.", metavar="NAME,...")] = None,
    schema: Annotated[
        str | None, _option("For values without a schema id: a .avsc, .proto or .json file.", metavar="FILE")
    ] = None,
    message: Annotated[str | None, _option("The message in a .proto file. Default: the first.", metavar="NAME")] = None,
    raw: Annotated[bool, _option("Keep keys and values as bytes.", "--raw")] = False,
    unwrap: Annotated[bool, _option("In an upsert, store the rows in Debezium's events, not the events.")] = True,
    prefix: Annotated[str, _option("How the names of columns such as _offset begin.")] = "_",
    timezone: Annotated[str | None, _option("The zone of JSON times that lack one, such as UTC.")] = None,
    metrics: Annotated[str | None, _option("Serve metrics, by default on 127.0.0.1.", metavar="[HOST:]PORT")] = None,
    kafka_config: Annotated[
        Path | None, _option("Read any Kafka with these properties of confluent-kafka.", metavar="FILE")
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
) -> None:
    """Copy a topic into an Iceberg table, exactly once.

    It goes on where the table ends, until you press Ctrl-C. Several sinks of one table share the topic's partitions.
    In an upsert, one of them reads all partitions, and the others stand by.
    """
    if (folder is None) == (catalog is None):
        raise typer.BadParameter("give either a folder or --catalog NAME")
    with reading_option("--every"):
        options: dict[str, Any] = {"every_s": parse_duration_ms(every) / 1000, "timezone": timezone}
    try:
        from pyiceberg.catalog import load_catalog

        from ..tables import sink as run
    except ModuleNotFoundError as error:
        raise DeployError(f"the sink needs the package {error.name}: {install_advice('klamm[iceberg]')}") from None
    try:
        where = folder if catalog is None else load_catalog(catalog)
    except Exception as error:  # noqa: BLE001 - each kind of catalog has its own
        raise DeployError(Lines(f"the catalog {catalog} cannot be used: {error}")) from None
    if kafka_config is None:
        registry = known_registry(context, registry_url)
        options["registry_url"] = registry.settings if registry else ""
        options["bootstrap_servers"] = reachable_servers(bootstrap_servers)
    else:
        options |= {"kafka": read_properties(kafka_config), "registry_url": registry_url}
    options |= {"table": table, "upsert": upsert, "upkeep": upkeep, "prefix": prefix, "metrics": metrics}
    options |= {"raw": raw, "unwrap": unwrap, "accept_differences": accept_differences}
    if columns is not None:
        options["columns"] = [name.strip() for name in columns.split(",")]
    if schema is not None:
        options["schema"] = _read_schema(schema, message)
    elif message is not None:
        raise typer.BadParameter("needs --schema with a .proto file", param_hint="--message")
    logger = logging.getLogger("klamm.tables")
    handler = logging.StreamHandler()
    stop = threading.Event()
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s", "%Y-%m-%d %H:%M:%S"))
    context.call_on_close(partial(logger.setLevel, logger.level))
    logger.setLevel(logging.INFO)
    logger.addHandler(handler)
    context.call_on_close(lambda: logger.removeHandler(handler))

    def on_signal(*_: object) -> None:
        stop.set()
        signal.signal(signal.SIGINT, signal.default_int_handler)  # the next Ctrl-C does not wait for a commit

    for number in (signal.SIGINT, signal.SIGTERM):
        context.call_on_close(partial(signal.signal, number, signal.signal(number, on_signal)))
    done = run(topic, where, until_end=exit_at_end, skip_missing=skip_missing, stop=stop, **options)
    bad = f", {done.bad_records} of them bad" if done.bad_records else ""
    lost = f" {count_of(done.lost_values, 'value')} became null." if done.lost_values else ""
    say(f"Wrote {count_of(done.records, 'record')} to {done.table}{bad}.{lost}")


def _read_schema(path: str, message: str | None) -> object:
    from ..schemas.sources import SourceOptions, read_source
    from ..tables.writers import writer_of

    try:
        return writer_of(read_source(path, SourceOptions()), message)
    except (OSError, ValueError) as error:
        raise typer.BadParameter(str(error), param_hint="--schema") from None
