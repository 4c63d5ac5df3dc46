"""`klamm up`, `down` and `clean`: start, stop and delete the cluster in a folder of this machine."""

import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path
from typing import Annotated, Final

import typer

from ..base.bucket_url import BucketUrl
from ..base.escaping import error_lines
from ..client.security import FILE_VARIABLE
from ..deploy.machine import control_process
from ..deploy.machine.client_settings import clients_with_files, settings_path
from ..deploy.machine.errors import DeployError, PortInUseError, WaitTimeoutError, check_operating_system
from ..deploy.machine.layout import BUCKET_FOLDER, ClusterLayout, check_broker_config, check_new_folder
from ..deploy.machine.node_process import ProcessState
from ..deploy.machine.ports import PortReservation
from ..deploy.machine.registry_extra import check_registry_extra
from ..deploy.machine.removal import check_no_nodes, other_users_of_bucket, removable_folders, remove
from ..deploy.machine.security_files import ADMIN, APP
from ..deploy.machine.settings import SortedSettings, sort_settings, with_bucket
from ..deploy.machine.standing_cluster import REGISTRY_PORT, ClusterPlan, StandingCluster, exists, lock, option_for
from ..operations.status.health import is_majority
from ..proto.errors import KafkaError
from .folder import FOLDER, Folder
from .terminal.output import client_errors, fail, say
from .terminal.tables import print_nodes, shown_path

_DEFAULT: Final = ClusterPlan()
_REMEDIES: Final = {ProcessState.PAUSED: "resume", ProcessState.CUT_OFF: "reconnect"}
"""The commands that bring back a node which `klamm up` leaves alone."""

Settings = Annotated[
    list[str] | None,
    typer.Option("--setting", metavar="NAME=VALUE", help="A setting of the cluster. May be repeated."),
]
FirstBrokerId = Annotated[
    int | None, typer.Option(min=0, max=1_000_000, help="The id of the first broker; the others follow. Default: 1.")
]


@dataclass(frozen=True, slots=True)
class UpOptions:
    """The options of `klamm up`. None means that the option was not given."""

    brokers: int | None
    controllers: int | None
    broker_port: int | None
    controller_port: int | None
    kafka_port: int | None
    http_port: int | None
    combined: bool
    secure: bool = False
    testing: bool = False
    registry: bool = False
    registry_port: int | None = None
    first_broker_id: int | None = None
    settings: SortedSettings = field(default_factory=lambda: _DEFAULT.settings)
    bucket: bool | str = False  # a URL, or True for one in the cluster's folder

    def plan(self) -> ClusterPlan:
        """Returns the plan of a new cluster with these options."""
        return ClusterPlan(
            brokers=self.brokers or _DEFAULT.brokers,
            controllers=self.controllers or _DEFAULT.controllers,
            first_broker_port=self.broker_port or _DEFAULT.first_broker_port,
            first_controller_port=self.controller_port or _DEFAULT.first_controller_port,
            first_kafka_port=self.kafka_port or _DEFAULT.first_kafka_port,
            first_http_port=self.http_port,
            combined=self.combined,
            secure=self.secure,
            testing=self.testing,
            registry_port=self.registry_port or (REGISTRY_PORT if self.registry else None),
            first_broker_id=_DEFAULT.first_broker_id if self.first_broker_id is None else self.first_broker_id,
            settings=with_bucket(self.settings, self.bucket),
        )


def up(
    brokers: Annotated[int | None, typer.Option(min=1, max=100, help="The number of brokers. Default: 3.")] = None,
    controllers: Annotated[int | None, typer.Option(help="The number of controllers: 1, 3 or 5. Default: 3.")] = None,
    broker_port: Annotated[
        int | None,
        typer.Option(min=1, max=65435, help="The gRPC port of the first broker; the others follow. Default: 9192."),
    ] = None,
    controller_port: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=65435,
            help="The number of the first controller's Unix socket; the others follow. Local controllers open no "
            "gRPC port. Default: 9292.",
        ),
    ] = None,
    kafka_port: Annotated[
        int | None,
        typer.Option(min=1, max=65435, help="The Kafka port of the first broker; the others follow. Default: 9092."),
    ] = None,
    http_port: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=65335,
            help="The port for metrics of the first process; the others follow. Default: 9404, or other free ones.",
        ),
    ] = None,
    combined: Annotated[
        bool,
        typer.Option("--combined", help="Run brokers and controllers in shared processes, which need less memory."),
    ] = False,
    secure: Annotated[
        bool,
        typer.Option("--secure", help="Clients need TLS and a login, and may do only what ACLs allow. For tests."),
    ] = False,
    testing: Annotated[
        bool,
        typer.Option("--testing", help="Create a test cluster, for `klamm fault`, `requests` and `time`."),
    ] = False,
    registry: Annotated[
        bool, typer.Option("--registry", help="Also run a schema registry. It can be added to an existing cluster.")
    ] = False,
    registry_port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="The port of the schema registry. Default: 8081.")
    ] = None,
    bucket: Annotated[
        str | None,
        typer.Option(
            metavar="[URL]",
            help="Copy all topics to a bucket, such as s3://name/prefix. Without a URL: a folder of the cluster.",
        ),
    ] = None,
    first_broker_id: FirstBrokerId = None,
    settings: Settings = None,
    folder: Folder = FOLDER,
) -> None:
    """Start a cluster in the background. If this folder has one, start its nodes that are down."""
    check_operating_system()
    if controllers not in (None, 1, 3, 5):
        raise typer.BadParameter("must be 1, 3 or 5", param_hint="--controllers")
    ports = broker_port, controller_port, kafka_port, http_port
    kinds = combined, secure, testing, registry
    others = registry_port, first_broker_id, read_settings(settings), read_bucket(bucket)
    options = UpOptions(brokers, controllers, *ports, *kinds, *others)
    if options.plan().registry_port is not None:
        check_registry_extra()
    if not exists(folder):
        check_new_folder(folder)
        check_no_nodes(folder)
        check_ports(options.plan())
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with lock(folder):
        is_existing = exists(folder)
        had_bucket = (folder / BUCKET_FOLDER).exists()
        cluster = existing_cluster(folder, options) if is_existing else StandingCluster.create(folder, options.plan())
        states = cluster.states()
        is_new_start = all(states[spec.name] is ProcessState.DOWN for spec in cluster.layout.nodes)
        if is_new_start:
            cluster.processes.kill_all()  # a schema registry that has outlived the nodes
            try:
                with client_errors():
                    cluster.start(on_progress=print)
            except PortInUseError as error:
                if any(error.port == spec.port for spec in cluster.layout.registries):
                    raise DeployError(f"{error}; choose another port with --registry-port") from error
                remedy = f"{_stop_owner(error)} first, because the cluster in {folder} cannot change its ports"
                raise DeployError(f"{error}; {remedy}") from error
            except BaseException:
                if (settings or bucket) and not is_existing:  # it would keep a wrong setting for good
                    remove(folder, keeps_bucket=had_bucket)  # that may be all that is left of an earlier cluster
                raise
            if is_existing:
                _finalize_upgrade(cluster)
        else:
            _start_missing_processes(cluster)
        print_nodes(cluster.status())
    _fail_if_nodes_are_unreachable(cluster.layout, cluster.states(), folder)
    if any(states[spec.name] is ProcessState.DOWN for spec in cluster.layout.nodes):
        _print_addresses(cluster.layout, folder)
    else:
        print("The cluster is already running.")


def down(folder: Folder = FOLDER) -> None:
    """Stop the cluster. Its data is kept."""
    check_operating_system()
    if not exists(folder):
        check_no_nodes(folder)
        _say_no_cluster(folder)
        return
    with lock(folder):
        cluster = StandingCluster.load(folder)
        were_up = {name for name, state in cluster.states().items() if state is not ProcessState.DOWN}
        was_down = not were_up
        killed = cluster.stop(on_progress=print)
        not_closed = [spec for spec in cluster.layout.brokers if spec.name in were_up and not spec.was_closed]
    if killed:
        say(f"klamm: killed, because they did not stop in time: {', '.join(killed)}", sys.stderr)
    for spec in not_closed:
        if spec.process not in killed:
            logs = f"klamm logs {spec.name}{option_for(folder)}"
            say(f"klamm: {spec.name} did not close its logs cleanly; see `{logs}`", sys.stderr)
    if killed or not_closed:
        raise typer.Exit(1)
    print("The cluster is not running." if was_down else "The cluster has stopped. Its data is kept.")


def clean(
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    folder: Folder = FOLDER,
) -> None:
    """Delete the cluster in this folder with all its data. It must be stopped first. Other files are kept."""
    check_operating_system()
    if not exists(folder):
        check_no_nodes(folder)
        _say_no_cluster(folder)
        return
    removable_folders(folder)  # do not ask to confirm a deletion that would fail
    if not yes and not typer.confirm(f"Delete the cluster in {folder.absolute()} with all topics and records?"):
        raise typer.Exit(1)
    with lock(folder):
        cluster_ids = other_users_of_bucket(folder)
        left = remove(folder)
    say(f"Deleted the cluster in {folder}.")
    if cluster_ids:
        left.remove(BUCKET_FOLDER)
        say(
            f"The bucket {folder / BUCKET_FOLDER} was kept with all its records, because other clusters use it: "
            f"{', '.join(cluster_ids)}. Delete that folder when they are gone."
        )
    if left:
        say(f"Other files in the folder were kept: {', '.join(left)}")


def _say_no_cluster(folder: Path) -> None:
    say(f"There is no cluster in {folder}. For one in another folder, use --folder.")


def read_settings(texts: list[str] | None) -> SortedSettings:
    """Reads the values of --setting. The command exits with code 2 if one has the wrong form."""
    from ..testing.options import parse_settings
    from .arguments import parse_each, plain_settings

    try:
        pairs = parse_each(parse_settings, texts, "--setting", "num.partitions=3").items()
        settings = sort_settings(plain_settings(pairs, "--setting"))
    except ValueError as error:
        fail(error_lines(error), code=2)
    check_broker_config(settings.brokers)
    return settings


def read_bucket(text: str | None, parameter: str = "--bucket") -> bool | str:
    """Reads the URL of a bucket, which is empty if --bucket stands alone. An error names `parameter`."""
    try:
        if text:
            BucketUrl.parse(text)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint=parameter) from None
    return text or text is not None


def _finalize_upgrade(cluster: StandingCluster) -> None:
    """Finalizes an upgrade once all nodes have started with this version. The cluster also works if that fails."""
    try:
        level = cluster.finalize_upgrade()
    except (KafkaError, WaitTimeoutError) as error:
        say(f"klamm: the upgrade was not finalized: {error}. The next start tries again.", sys.stderr)
        return
    if level is not None:
        say(f"Finalized the upgrade to metadata.version {level}. Earlier versions of Klamm cannot start this cluster.")


def _start_missing_processes(cluster: StandingCluster) -> None:
    """Starts the control process, the nodes and the schema registry that are down in a running cluster."""
    if control_process.start(cluster.layout):
        say("The control process had ended, and was started again. Its faults and the requests seen are gone.")
    states = cluster.states()
    unreachable = {name for name, state in states.items() if state in _REMEDIES}
    votes = [spec.name not in unreachable for spec in cluster.layout.controllers]
    down_nodes = [spec for spec in cluster.layout.nodes if states[spec.name] is ProcessState.DOWN]
    if down_nodes and is_majority(sum(votes), len(votes)):  # without a quorum, a broker would wait in vain
        cluster.start_node(*down_nodes, on_progress=print)
        say(f"Started {', '.join(spec.name for spec in down_nodes)}.")
    if any(spec.name in unreachable for spec in cluster.layout.nodes):
        return  # the registry might wait for them
    for spec, url in zip(cluster.layout.registries, cluster.layout.registry_urls, strict=True):
        if states[spec.name] is ProcessState.PAUSED:
            cluster.processes.resume(spec)
        elif states[spec.name] is ProcessState.DOWN:
            try:
                cluster.start_node(spec)
            except PortInUseError as error:
                raise DeployError(f"{error}; choose another port with --registry-port") from error
            say(f"Started the schema registry at {url}.")


def _print_addresses(layout: ClusterLayout, folder: Path) -> None:
    print("The cluster is running. Bootstrap servers:")
    print(f"  Kafka clients:  {layout.kafka_bootstrap_servers}")
    print(f"  Klamm clients:  {layout.bootstrap_servers}")
    print(f"Metrics:          {layout.metrics_urls[0]}{_other_metrics_ports(layout.http_ports[1:])}")
    if layout.metrics_token_path is not None:
        print(f"  Bearer token:   {shown_path(layout.metrics_token_path)}")
    if layout.registries:
        print(f"Schema registry:  {','.join(layout.registry_urls)}")
    if layout.bucket_url is not None:
        say(f"Bucket:           {layout.bucket_url}")
    if layout.is_secure:
        print_logins(layout, option_for(folder))
    if layout.is_testing:
        print("It is a test cluster: see `klamm fault`, `klamm requests` and `klamm time`.")
    say(f"The data is in {shown_path(layout.folder)}. Read the logs with: klamm logs{option_for(folder)}")


def _other_metrics_ports(ports: list[int]) -> str:
    """Returns the end of the line about metrics. Each process has a port of its own for them."""
    if not ports:
        return ""
    is_range = len(ports) > 1 and ports == list(range(ports[0], ports[-1] + 1))
    shown = f"{ports[0]} to {ports[-1]}" if is_range else ", ".join(map(str, ports))
    return f" (other nodes: {shown})"


def _fail_if_nodes_are_unreachable(layout: ClusterLayout, states: Mapping[str, ProcessState], folder: Path) -> None:
    """Says how to bring back the nodes that are paused or cut off, and exits with code 1 if there are any."""
    one_per_process = {spec.process: spec.name for spec in layout.nodes}.values()
    remedies = {name: _REMEDIES[states[name]] for name in one_per_process if states[name] in _REMEDIES}
    if not remedies:
        return
    print("Some nodes of the cluster are not running. To bring them back:")
    for name, verb in remedies.items():
        print(f"  klamm {name.replace('-', f' {verb} ')}{option_for(folder)}")
    is_registry_paused = any(states[spec.name] is ProcessState.PAUSED for spec in layout.registries)
    if is_registry_paused or ProcessState.DOWN in states.values():
        print(f"Then start the rest with: klamm up{option_for(folder)}")
    raise typer.Exit(1)


def check_ports(plan: ClusterPlan) -> None:
    """Checks that the ports of a new cluster are free, before they are stored in its configuration.

    :raises typer.BadParameter: two nodes would have the same port
    :raises DeployError: other programs use some of them, or they need root permissions
    """
    ports = _ports_by_option(plan)
    for option, other in combinations(ports, 2):
        if set(ports[option]) & set(ports[other]):
            # The defaults do not overlap, so the user chose at least one of the two.
            moved, kept = (
                (other, option) if ports[option] == _ports_by_option(_DEFAULT).get(option) else (option, other)
            )
            message = f"{_shown(ports[moved])} would overlap with {_shown(ports[kept])} of {kept}; choose another port"
            raise typer.BadParameter(message, param_hint=moved)
    taken = {option: error for option in ports if (error := _first_taken(plan.host, ports[option])) is not None}
    if taken:
        first = next(iter(taken.values()))
        remedy = f"choose other ports with {' and '.join(taken)}"
        if first.cluster_folder is not None:
            remedy = f"use that one, {_stop_owner(first)}, or {remedy}"
        raise DeployError(f"{first}; {remedy}")


def _stop_owner(error: PortInUseError) -> str:
    """Returns the advice to stop the program that has a port."""
    if error.cluster_folder is None:
        return "stop that program"
    return f"stop it with `klamm down{option_for(error.cluster_folder)}`"


def existing_cluster(folder: Path, options: UpOptions) -> StandingCluster:
    """Loads the cluster in this folder.

    :raises typer.BadParameter: it does not match the options
    """
    cluster = StandingCluster.load(folder)
    layout = cluster.layout
    requested_and_actual = (
        ("brokers", options.brokers, len(layout.brokers)),
        ("controllers", options.controllers, len(layout.controllers)),
        ("broker-port", options.broker_port, layout.brokers[0].port),
        ("controller-port", options.controller_port, layout.controllers[0].port),
        ("kafka-port", options.kafka_port, layout.brokers[0].kafka_port),
        ("http-port", options.http_port, layout.brokers[0].http_port),
        ("first-broker-id", options.first_broker_id, layout.brokers[0].node_id),
    )
    present = {**layout.broker_config, **layout.controller_config, **layout.cluster_config}
    if other := [name for part in options.settings for name, value in part.items() if present.get(name) != value]:
        message = f"the cluster in {folder} was created with another {other[0]}; delete it with `klamm clean`"
        raise typer.BadParameter(message, param_hint="--setting")
    for name, requested, actual in requested_and_actual:
        if requested is not None and requested != actual:
            message = (
                f"the cluster in {folder} has {actual}; delete it with `klamm clean`, or use --folder for another one"
            )
            raise typer.BadParameter(message, param_hint=f"--{name}")
    if options.combined and not layout.is_combined:
        message = (
            f"the cluster in {folder} runs brokers and controllers in separate processes; delete it with `klamm clean`"
        )
        raise typer.BadParameter(message, param_hint="--combined")
    if options.secure and not layout.is_secure:
        message = f"the cluster in {folder} was created without logins; delete it with `klamm clean`"
        raise typer.BadParameter(message, param_hint="--secure")
    if options.testing and not layout.is_testing:
        message = f"the cluster in {folder} was created without it; delete it with `klamm clean`, or use --folder"
        raise typer.BadParameter(message, param_hint="--testing")
    return _with_registry(_with_bucket(cluster, options.bucket), options)


def _with_bucket(cluster: StandingCluster, bucket: bool | str) -> StandingCluster:
    """Adds a bucket to a stopped cluster that has none."""
    present = cluster.layout.bucket_url
    if not bucket or (present is not None and bucket in (True, present)):
        return cluster
    if present is not None:
        raise typer.BadParameter(f"the cluster has the bucket {present}, and cannot change it", param_hint="--bucket")
    if set(cluster.states().values()) != {ProcessState.DOWN}:
        raise typer.BadParameter("to add a bucket, first stop the cluster with `klamm down`", param_hint="--bucket")
    return cluster.with_broker_config(with_bucket(_DEFAULT.settings, bucket).brokers)


def _with_registry(cluster: StandingCluster, options: UpOptions) -> StandingCluster:
    """Adds the schema registry that the options ask for. While it is down, it can move to another port."""
    layout = cluster.layout
    port = options.plan().registry_port
    present = layout.registries[0] if layout.registries else None
    if port is None or (present is not None and options.registry_port in (None, present.port)):
        return cluster
    if present is not None and cluster.processes.state(present) is not ProcessState.DOWN:
        message = f"the schema registry runs at port {present.port}; to move it, stop the cluster with `klamm down`"
        raise typer.BadParameter(message, param_hint="--registry-port")
    if owner := next((spec for spec in layout.nodes if port in spec.ports), None):
        raise typer.BadParameter(f"{port} is a port of {owner.name}; choose another one", param_hint="--registry-port")
    if (error := _first_taken(layout.nodes[0].host, range(port, port + 1))) is not None:
        raise DeployError(f"{error}; choose another port with --registry-port")
    return cluster.with_registry(port)


def print_logins(layout: ClusterLayout, folder_option: str) -> None:
    """Says how clients log in to a secure cluster."""
    print(f"Clients need TLS and a login. Settings for the user {APP}:")
    for client, name in clients_with_files(layout).items():
        print(f"  {name + ':':<23} {shown_path(settings_path(layout.folder, client))}")
    folder = shown_path(settings_path(layout.folder, "klamm", ADMIN).parent)
    print(f"Those for {ADMIN}, who may do everything, are in {folder}.")
    if folder_option:
        print(f"The user {APP} may do only what ACLs allow. To add some with `klamm acls`, log in as {ADMIN}:")
        print(f"  export {FILE_VARIABLE}={shlex.quote(str(settings_path(layout.folder, 'klamm', ADMIN)))}")
        print(f"  export KLAMM_BOOTSTRAP_SERVERS={shlex.quote(layout.bootstrap_servers)}")
        return
    print(f"The klamm command logs in as {ADMIN}. The user {APP} may do only what ACLs allow.")
    print("For example, let it write to a topic:")
    print(f"  klamm acls add --allow-principal User:{APP} --producer --topic orders")


def _ports_by_option(plan: ClusterPlan) -> dict[str, range]:
    ports = {
        "--kafka-port": plan.kafka_ports,
        "--broker-port": plan.broker_ports,
        "--controller-port": plan.controller_ports,
    }
    if plan.first_http_port is not None:
        ports["--http-port"] = range(plan.first_http_port, plan.first_http_port + plan.process_count)
    if plan.registry_port is not None:
        ports["--registry-port"] = range(plan.registry_port, plan.registry_port + 1)
    return ports


def _first_taken(host: str, ports: range) -> PortInUseError | None:
    for port in ports:
        try:
            PortReservation(host, port).close()
        except PortInUseError as error:
            return error
    return None


def _shown(ports: range) -> str:
    return f"ports {ports[0]} to {ports[-1]}" if len(ports) > 1 else f"port {ports[0]}"
