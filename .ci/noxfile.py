"""The jobs of CI. Run them with `.ci/run`; docs/contributing/tests.md says which ones a change needs.

Each job installs what it needs, so it can run alone in a new clone. On one machine they run one after the other,
because clusters of real processes miss their deadlines beside heavy work.
"""

from job import SEED, Job, job_in

JAVA = ("javac", "mvn")
POSTGRESQL = "pg_ctlcluster"
SMALL_MEMORY = "--memory-limit=256"


# The default checks every change. All its seeds are fixed, so an old bug does not fail an unrelated change.


@job_in("default")
def quick(job: Job) -> None:
    """The README's `make test`."""
    # This job comes first, so that a test fails if it needs a package that `make test` does not install.
    job.run("make test")


@job_in("default")
def lint(job: Job) -> None:
    """Style, types, layers and generated code."""
    job.run("make --jobs 2 --keep-going check")


@job_in("default")
def slow(job: Job) -> None:
    """The unit tests that `make test` leaves out, and the checks of the pages and the package."""
    job.tests()


@job_in("default")
def simulator(job: Job) -> None:
    """Scripted simulations, and the first seeds of each world."""
    job.tests(workers=2)


@job_in("default")
def main_paths(job: Job) -> None:
    """The main path of each feature and client, with real processes."""
    job.install("kcat")
    job.tests()


# An area has the other tests of one part of Klamm. Most of them start real processes.


@job_in("areas")
def cluster(job: Job) -> None:
    """Brokers, controllers, replication and transactions."""
    job.install("ip")
    job.tests()


@job_in("areas")
def network(job: Job) -> None:
    """Real nodes on delayed, lossy, narrow and broken links."""
    job.require("ip")
    job.python("-m harness.network")
    job.tests(workers=4)  # these tests mostly wait


@job_in("areas")
def power(job: Job) -> None:
    """Power failures of a real file system, and disks that hang."""
    job.require("ip")
    job.require("mkfs.ext4")
    job.python("-m harness.loop_disk")
    job.tests()


@job_in("areas")
def sdk(job: Job) -> None:
    """The SDK, services, the examples and plain gRPC."""
    job.install("haproxy", "ip", "nginx", "npm", POSTGRESQL)
    job.tests()


@job_in("areas")
def clients(job: Job) -> None:
    """confluent-kafka, kafka-python, aiokafka, kcat, kafka-go and franz-go."""
    job.install("go", "kcat")
    job.tests()


@job_in("areas")
def queues(job: Job) -> None:
    """Share groups and delayed records."""
    job.tests()


@job_in("areas")
def tasks(job: Job) -> None:
    """Django and Dramatiq."""
    job.install(POSTGRESQL)
    job.tests()


@job_in("areas")
def recovery(job: Job) -> None:
    """Damaged disks, buckets, backups, restores, migrations and the standby."""
    job.python("-m harness.s3_servers")
    job.tests()


@job_in("areas")
def security(job: Job) -> None:
    """TLS, logins, permissions and hostile input."""
    job.install("ip", "kcat")
    job.tests()


@job_in("areas")
def small_memory(job: Job) -> None:
    """The main paths again, on nodes with a small memory limit."""
    job.install("kcat")
    job.tests(job="main-paths", options=SMALL_MEMORY)


@job_in("areas")
def schemas(job: Job) -> None:
    """The schema registry and typed events."""
    job.install("prometheus")
    job.tests()


@job_in("areas")
def tables(job: Job) -> None:
    """DataFrames and the sink for Iceberg."""
    job.tests()


@job_in("areas")
def console(job: Job) -> None:
    """The web console, also in a browser."""
    job.install("chromium")
    job.tests()


@job_in("areas")
def operations(job: Job) -> None:
    """Commands, settings, monitoring, the chart and the pages for operators."""
    job.install("helm", "prometheus")
    job.tests()


@job_in("areas")
def drills(job: Job) -> None:
    """Incidents on real nodes, and what the status, the alerts and their pages say about them."""
    job.install("prometheus")
    job.require("promtool")
    job.tests(workers=4)  # these tests mostly wait


@job_in("areas")
def testing(job: Job) -> None:
    """The test kit."""
    job.install("kcat")
    job.tests()


@job_in("areas")
def tools(job: Job) -> None:
    """Our own campaigns, benchmarks and simulator, as programs."""
    job.install("faketime")
    job.tests()


@job_in("areas")
def workflows(job: Job) -> None:
    """The workflows of GitHub, the scripts in them, and the Python that their jobs get."""
    job.require("actionlint")
    job.run("actionlint .github/workflows/*.yml")
    job.tests(workers=0)


# The search looks for new bugs every night. A failure here is a bug to fix, and no reason to repeat other jobs.


@job_in("search")
def seeds(job: Job) -> None:
    """New seeds in every simulated world."""
    job.run(f"make simulate SEEDS=100 FIRST={SEED}")


@job_in("search")
def long(job: Job) -> None:
    """The remaining seeds of each loop in the tests, and the long property tests."""
    job.tests(workers=2, seed=SEED)


@job_in("search")
def shuffled(job: Job) -> None:
    """The default's unit tests in a new order, and with new examples from Hypothesis."""
    job.run(f"make test TEST_SEED={SEED}")
    job.tests(workers=2, job="slow", seed=SEED)


@job_in("search")
def chaos(job: Job) -> None:
    """Random faults of nodes, networks, disks and clocks, with real processes."""
    job.install("faketime", "ip", *JAVA)
    # A secure cluster needs a longer campaign than this: SECURE=yes MINUTES=10.
    job.run(f"make chaos MINUTES=2 SECURE=no SEED={SEED}")


@job_in("search")
def damage(job: Job) -> None:
    """Random damage to the files of real brokers."""
    job.run(f"make chaos CAMPAIGN=damage ROUNDS=20 SEED={SEED}")


@job_in("search")
def django_chaos(job: Job) -> None:
    """A Django site whose processes are killed at random."""
    job.install(POSTGRESQL)
    job.run(f"make chaos CAMPAIGN=django MINUTES=1 SEED={SEED}")


@job_in("search")
def disasters(job: Job) -> None:
    """A restore and a failover while clients keep running."""
    job.run(f"make disasters RESTORES=1 FAILOVERS=1 SEED={SEED}")


@job_in("search")
def together(job: Job) -> None:
    """Random steps across all features, after which every reader must agree with one model."""
    job.require("go")
    job.python(f"-m campaigns.together --seed {SEED} --runs 22")


@job_in("search")
def fuzz(job: Job) -> None:
    """Damaged requests, without a memory limit and with a small one."""
    job.python(f"-m campaigns.fuzz --frames 100000 --seed {SEED}")
    job.python(f"-m campaigns.fuzz --frames 100000 --seed {SEED} {SMALL_MEMORY}")


@job_in("search")
def mutants(job: Job) -> None:
    """Plants each known bug, and checks that it is found."""
    job.python("-m simulator.mutants")


@job_in("search")
def holes(job: Job) -> None:
    """Reopens each security hole, and checks that its test fails."""
    job.install("helm", "ip", "kcat", *JAVA)
    job.python("-m campaigns.holes")


# The builds check other environments every night.


TESTS_OF_COMPILED_MODULES = (
    "smoke/test_build.py",
    "unit/proto/records",
    "unit/broker/log/upkeep/compaction",
    "unit/broker/peers/test_decoding.py",
    "unit/broker/replication/batches",
    "unit/tables/formats/test_avro.py",
    "unit/tables/test_raw_reader.py",
    "unit/tables/test_rounding.py",
    "integration/tables/test_source.py",
)


@job_in("builds")
def compiled(job: Job) -> None:
    """Installs the compiled build, and tests and fuzzes its modules."""
    job.require("cc")
    job.run("make --silent dev")
    job.python("-m pytest tests/docs/readme/compiled_install.py")
    job.run("KLAMM_COMPILE=1 make --silent compile")
    for tests in ("--job compiled", " ".join(f"tests/{path}" for path in TESTS_OF_COMPILED_MODULES)):
        job.run(f"EXPECTED_BUILD=compiled .venv/bin/python -m pytest -n 2 --dist loadfile {tests}")
    job.run("EXPECTED_BUILD=compiled PYTHONPATH=tests .venv/bin/python -m campaigns.fuzz --frames 30000")


@job_in("builds")
def versions(job: Job) -> None:
    """Every supported Python, and the lowest and the newest dependencies."""
    job.python("tests/packaging/versions/run.py")


@job_in("builds")
def upgrade(job: Job) -> None:
    """A rolling upgrade from the previous release and the way back, while every client works."""
    job.python("-m pytest --capture=no tests/contract/rolling_upgrade.py")


@job_in("builds")
def macos(job: Job) -> None:
    """Clusters under an imitation of macOS."""
    job.require("cc")
    job.python("tests/packaging/imitation/macos/run.py --short")


@job_in("builds")
def java(job: Job) -> None:
    """Apache Kafka, its tools, Kafka Streams and Debezium."""
    job.install(*JAVA, POSTGRESQL, "mariadb-install-db")
    job.tests()


@job_in("builds")
def kafka_tests(job: Job) -> None:
    """Apache Kafka's own tests, against real Klamm nodes."""
    for program in JAVA:
        job.require(program)
    job.python(f"-m contract.kafka_tests {job.arguments}")


@job_in("builds")
def processors(job: Job) -> None:
    """Spark, quixstreams and Kafka Streams after restores and a failover."""
    for program in JAVA:
        job.require(program)
    job.tests(workers=1)


@job_in("builds")
def containers(job: Job) -> None:
    """The image, the compose files and testcontainers, on a real Docker engine."""
    job.install(*JAVA)
    job.python("tests/packaging/containers/run.py")


@job_in("builds")
def kubernetes(job: Job) -> None:
    """The chart from install to reinstall, and the kustomization, on a real Kubernetes."""
    job.python("tests/packaging/kubernetes/run.py")


@job_in("builds")
def readme(job: Job) -> None:
    """The commands of the README and the install page, in new environments."""
    job.tests(workers=2)


@job_in("builds")
def site(job: Job) -> None:
    """Builds the site, checks it in a browser, and runs the examples of its reference."""
    job.install("chromium", "npm")
    job.run("make docs")
    job.tests(workers=2)


@job_in("builds")
def audit(job: Job) -> None:
    """Looks for known vulnerabilities in the locked dependencies."""
    job.python("tests/packaging/dependencies/audit.py --allow-offline")
