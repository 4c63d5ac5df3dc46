# Start with `make cluster-up` and `make test`. `make help` lists all targets.
PYTHON ?= python3
VENV ?= .venv
# Tests with real processes spend much of their time waiting, so that it takes four workers to keep two cores busy.
TEST_WORKERS ?= 4
BIN := $(VENV)/bin

.PHONY: help dev run-env same-place cluster-up cluster-down cluster-status cluster-clean demo-failover test test-all wheels compiled test-compiled test-compiled-install test-versions test-kit-tasks test-containers lock audit test-client-warnings test-console test-macos-like test-sdk-faults check proto proto-check proto-compare bench bench-trips bench-scaling bench-build bench-compare soak holes fuzz fuzz-cluster simulate simulate-queues mutants mutants-quick explore-shop chaos registry-chaos queue-chaos damage contract-long test-upgrade docs docs-site docs-serve access-table clean

help:  ## list all targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { \
	  line = sprintf("%-19s", $$1); count = split($$2, words, " "); \
	  for (i = 1; i <= count; i++) { \
	    if (length(line) + length(words[i]) > 79) { print line; line = sprintf("%19s", "") } \
	    line = line " " words[i] } \
	  print line }' Makefile

# The editable install warns about folders with the same name as the package; there are none here.
INSTALL = PYTHONWARNINGS=ignore $(BIN)/python -m pip install --quiet --disable-pip-version-check --editable

# A half-made environment is removed: the next run would take it for a complete one.
$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
	  { echo "Klamm needs Python 3.11 or newer. Choose one with: make PYTHON=python3.12 ..."; exit 1; }
	@echo "Creating $(VENV) with $$($(PYTHON) --version)"
	@$(PYTHON) -m venv $(VENV) && pwd -P > $(VENV)/.made-in || { rm -rf $(VENV); exit 1; }

$(VENV)/.run: pyproject.toml | $(BIN)/python
	@echo "Installing the dependencies of a cluster"
	@$(INSTALL) '.[console,registry]'
	@touch $@

$(VENV)/.dev: pyproject.toml | $(BIN)/python
	@echo "Installing the dependencies for development"
	@$(INSTALL) '.[dev,registry]'
	@mkdir -p .types && ln -sfn .. .types/klamm
	@touch $@ $(VENV)/.run

# A virtual environment is tied to its folder. In a copied or moved clone it would run the code of the old one.
same-place:
	@made_in="$$(cat $(VENV)/.made-in 2>/dev/null || pwd -P)"; test "$$made_in" = "$$(pwd -P)" || \
	  { echo "$(VENV) was created in $$made_in and would run the code there. Remove it with: make clean"; exit 1; }

run-env: same-place $(VENV)/.run  ## create .venv for running a cluster

dev: same-place $(VENV)/.dev  ## create .venv for development

cluster-up: run-env  ## start a cluster with 3 controllers and 3 brokers; UP_OPTIONS="--kafka-port 19092" passes options to `klamm up`
	@$(BIN)/klamm up $(UP_OPTIONS)

cluster-down: run-env  ## stop the cluster; its data is kept
	@$(BIN)/klamm down

cluster-status: run-env  ## show the state of controllers, brokers and topics
	@$(BIN)/klamm status --profile local

cluster-clean: run-env  ## delete the cluster and its data, after asking
	@$(BIN)/klamm clean

demo-failover: run-env  ## kill brokers and controllers under load, and check that no record is lost
	@$(BIN)/klamm demo failover

# Bytecode is kept even where the environment says not to: otherwise each worker would compile every test again, and each
# of the many commands and clients that tests start would compile the package.
test test-all test-compiled: export PYTHONDONTWRITEBYTECODE =

# The tests of a file run in one worker, because they share a cluster. tests/conftest.py puts long files first.
# A new worker would run the test again that has ended the last one, and so wait for its time-out again.
PYTEST_WORKERS = -n $(TEST_WORKERS) --dist loadfile --no-loadscope-reorder --max-worker-restart 0
PYTEST = $(BIN)/python -m pytest $(PYTEST_WORKERS)

test: dev  ## run the quick tests: units, one seed of each simulated world, and a real cluster
	$(PYTEST) tests/smoke tests/unit -m "not slow" --durations 10

test-all: dev  ## run all tests; some need Java, kcat or root, and are skipped without; AFTER_TEST=1 leaves out those of `make test`
	$(PYTEST) $(if $(AFTER_TEST),--without-quick-tests)

compiled: dev  ## build the package in build/compiled with the hot paths of the producer and the broker compiled; needs a C compiler
	@rm -rf build/compiled build/lib.*
	KLAMM_COMPILE=$(or $(KLAMM_COMPILE),1) $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --target build/compiled .

COMPILED_TESTS = tests/unit tests/smoke tests/integration tests/contract tests/simulator
SHORT_COMPILED_TESTS = tests/smoke/test_build.py tests/integration/test_client.py tests/unit/client tests/unit/proto \
  tests/unit/broker/kafka tests/unit/broker/log tests/unit/broker/replication tests/unit/broker/shares \
  tests/unit/broker/coordination tests/unit/broker/groups/share/test_stored_state.py tests/packaging/test_compiled_classes.py

test-compiled: KLAMM_COMPILE = quickly
test-compiled: compiled  ## run all tests of the broker and the clients with the compiled package; SHORT=1 runs only those of compiled modules
	$(BIN)/python tests/packaging/builds/run_compiled.py -m pytest $(PYTEST_WORKERS) $(if $(SHORT),$(SHORT_COMPILED_TESTS),$(COMPILED_TESTS))

test-compiled-install: dev  ## install the compiled build in a new environment as docs/reference/builds.md says, try it, and copy it to build/compiled
	COMPILED_COPY=build/compiled $(BIN)/python -m pytest tests/docs/readme/compiled_install.py

WHEEL_TOOLS := $(VENV)/wheel-tools
WHEEL_PACKAGES := 'build>=1.4' 'cibuildwheel>=3.2' 'auditwheel>=6.4; sys_platform == "linux"' 'patchelf; sys_platform == "linux"'
# On Linux, cibuildwheel builds in containers.
wheels: LOCAL ?= $(shell test "$$(uname)" != Linux || docker info >/dev/null 2>&1 || echo 1)

$(WHEEL_TOOLS)/.made: Makefile | $(BIN)/python
	@echo "Installing the tools that build wheels"
	@$(BIN)/python -m venv --clear $(WHEEL_TOOLS)
	@$(WHEEL_TOOLS)/bin/python -m pip install --quiet --disable-pip-version-check $(WHEEL_PACKAGES)
	@touch $@

# Installs the wheel $(1) in a new environment, and checks that it runs a cluster of the build $(2).
check_wheel = $(BIN)/python -m venv --clear build/wheels/trial && \
  build/wheels/trial/bin/python -m pip install --quiet --disable-pip-version-check $(1) && \
  build/wheels/trial/bin/python -I tests/packaging/builds/check_install.py $(2)

define local_wheel
	KLAMM_COMPILE=$(or $(KLAMM_COMPILE),1) $(WHEEL_TOOLS)/bin/python -m pip wheel --quiet --disable-pip-version-check \
	  --no-cache-dir --no-deps --wheel-dir build/wheels dist/*.tar.gz
	PATH="$(abspath $(WHEEL_TOOLS))/bin:$$PATH" auditwheel repair --wheel-dir dist build/wheels/*.whl
	$(call check_wheel,dist/*manylinux*.whl,compiled)
endef

# Each wheel is built from the sdist: in this folder, setuptools would reuse what earlier builds have left in build/.
wheels: same-place $(WHEEL_TOOLS)/.made  ## build and try the sdist, the pure wheel and the compiled wheels in dist/; without Docker, or with LOCAL=1, compile only for this Python
	@rm -rf dist build/wheels
	KLAMM_COMPILE=0 $(WHEEL_TOOLS)/bin/python -m build --quiet --outdir dist .
	$(call check_wheel,dist/*-any.whl,pure)
	$(if $(filter-out 0,$(LOCAL)),$(local_wheel),$(WHEEL_TOOLS)/bin/python -m cibuildwheel --output-dir dist dist/*.tar.gz)
	@ls dist

test-versions: dev  ## run some tests with the lowest and the newest versions of Python and the dependencies
	$(BIN)/python tests/packaging/versions/run.py

test-containers: dev  ## build the container image and test it with a Docker daemon of its own; needs root and docker.io
	$(BIN)/python tests/packaging/containers/run.py

# Without header and annotations, a lock names no index, whichever one this machine uses.
LOCK = $(BIN)/uv pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-header --no-annotate $(if $(UPGRADE),--upgrade)
BUILD_TOOLS = setuptools setuptools-scm

lock: dev  ## fit the versions and hashes of the container image's packages to pyproject.toml; UPGRADE=1 takes the newest
	$(LOCK) pyproject.toml --extra console --extra registry --output-file deploy/image/requirements.txt
	printf '%s\n' $(BUILD_TOOLS) | $(LOCK) - --output-file deploy/image/build-requirements.txt
	{ printf '%s\n' $(BUILD_TOOLS); grep '^BUILD_REQUIREMENTS' setup.py | grep -o '"[^"]*"' | tr -d '"'; } | \
	  $(LOCK) - --output-file deploy/image/compile-requirements.txt

audit: dev  ## look for known vulnerabilities in the container image's packages; fails without advisories, unless OFFLINE=allowed
	$(BIN)/python tests/packaging/dependencies/audit.py $(if $(filter allowed,$(OFFLINE)),--allow-offline)

test-client-warnings: dev  ## provoke every warning about clients, and disturb correct programs of four libraries in many ways
	ALL_CLIENT_WARNINGS=1 $(BIN)/python -m pytest tests/integration/testing/test_client_warnings.py

test-console: dev  ## use the console in Chromium, which must be installed; PICTURES=docs renews the pictures of the documentation
	$(BIN)/pip install --quiet playwright pillow
	PICTURES=$(PICTURES) $(BIN)/python -m pytest tests/integration/console_in_browser.py

MACOS_TESTS = tests/packaging/imitation/macos/rules_hold.py tests/packaging/imitation/macos/clusters.py
MORE_MACOS_TESTS = tests/smoke/test_cluster.py \
  tests/integration/test_schema_sandbox.py tests/unit/transport/test_local_sockets.py \
  tests/unit/deploy/machine/test_reaper.py tests/unit/deploy/machine/test_standing_cluster.py \
  $(addprefix tests/integration/,test_cut_off.py test_local_cluster.py test_secure_up.py test_spare_cluster.py) \
  $(patsubst %,tests/integration/testing/test_%.py,faults healing sessions up_testing warning_report) \
  tests/unit/testing/test_program.py

test-macos-like: dev  ## run clusters and the test kit under an imitation of macOS; needs a C compiler; SHORT=1 runs only a few tests
	$(BIN)/python tests/packaging/imitation/macos/run.py -m pytest $(MACOS_TESTS) $(if $(SHORT),,$(MORE_MACOS_TESTS))

.PHONY: test-macos check-workflows demo-picture

test-macos: dev  ## run the tests of test-macos-like without the imitation, as the workflow does on a real Mac
	$(BIN)/python -m pytest $(filter-out %/rules_hold.py,$(MACOS_TESTS)) $(MORE_MACOS_TESTS)

# actionlint also gives the scripts in the workflows to shellcheck.
WORKFLOW_TOOLS := $(abspath $(VENV))/workflow-tools
check-workflows: dev  ## check .github/workflows with actionlint, from the PATH or from conda-forge; without it, say so and go on
	@export PATH="$$PATH:$(WORKFLOW_TOOLS)/bin"; \
	if ! command -v actionlint >/dev/null && command -v micromamba >/dev/null; then \
	  micromamba create --quiet --yes --prefix "$(WORKFLOW_TOOLS)" --channel conda-forge actionlint shellcheck; fi; \
	if command -v actionlint >/dev/null; then actionlint .github/workflows/*.yml && echo "actionlint accepts the workflows"; \
	else echo "NOT CHECKED: the workflows need actionlint, or micromamba to install it"; fi

demo-picture: dev  ## record the failover demo for the README, as docs/images/demo-failover.gif
	$(BIN)/pip install --quiet pillow pyte
	$(BIN)/python docs/record_demo.py

# Only modules that import something of the system can differ there. Without the others, mypy takes 2 s instead of 12,
# but knows none of their types. So only its reports of what the system lacks count.
mypy_for = @echo mypy --platform $(1); \
  report=$$($(BIN)/mypy --platform $(1) --cache-dir .mypy_cache/$(1) --follow-imports skip $$(grep -rlE --include '*.py' \
    '^ *(import|from) (errno|fcntl|mmap|os|psutil|resource|select|selectors|signal|socket|time)( |$$)' \
    $(addprefix .types/klamm/,$(2)))); \
  if test $$? -gt 1; then echo "$$report"; exit 1; fi; ! echo "$$report" | grep -E '\[(attr-defined|name-defined|call-arg)\]$$'

check: dev proto-check  ## check style, types and layers
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(call mypy_for,darwin,proto transport cluster faults controller broker client schemas registry deploy console testing cli)
	$(call mypy_for,win32,proto transport client)
	$(BIN)/lint-imports

simulate: dev  ## run simulated clusters and transactions with faults, for SEEDS=1000 seeds; SEED=17, HISTORY=17 or SEED=17 WORLD=share prints the events of one; DAMAGE=all damages files in every run
	PYTHONPATH=tests $(BIN)/python -m simulator $(if $(HISTORY),--history $(HISTORY),$(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),1000))) $(if $(DAMAGE),--damage $(DAMAGE)) $(if $(WORLD),--world $(WORLD))

simulate-queues: dev  ## only the share groups of `make simulate`, for SEEDS=3000 seeds
	PYTHONPATH=tests $(BIN)/python -m simulator --world share --seeds $(or $(SEEDS),3000)

mutants: dev  ## check that the simulator finds each planted bug within LIMIT=2000 seeds; NAMES="..." selects some
	PYTHONPATH=tests $(BIN)/python -m simulator.mutants --seeds $(or $(LIMIT),2000) --write $(NAMES)

mutants-quick: dev  ## the same with 25 seeds, for the bugs that are found quickly
	PYTHONPATH=tests $(BIN)/python -m simulator.mutants --quick 25

contract-long: dev  ## run every Kafka client while brokers are killed, 45 times, and Kafka Connect while its worker is killed
	KLAMM_CONTRACT_ROUNDS=15 $(BIN)/python -m pytest tests/contract/test_faults.py tests/contract/kafka_connect.py

test-sdk-faults: dev  ## run the SDK with every fault of docs/reference/clients-under-faults.md; takes five minutes, mostly for time-outs
	ALL_FAULTS=1 $(BIN)/python -m pytest tests/integration/testing/test_sdk_under_faults.py

test-upgrade: dev  ## exchange the nodes of an earlier build, BEFORE=<commit>, for this one and back, while every Kafka client works
	BEFORE=$(or $(BEFORE),HEAD~100) $(BIN)/python -m pytest tests/contract/rolling_upgrade.py

bench: dev  ## measure Klamm alone, without Java, and print a table; ROWS="1 sdk" selects rows, ROUNDS=1 and SCALE=0.1 are quicker
	PYTHONPATH=tests $(BIN)/python -m benchmarks.compare --systems klamm --rows "$(ROWS)" $(if $(ROUNDS),--rounds $(ROUNDS)) \
	  --scale $(or $(SCALE),1)

bench-trips: dev  ## measure what a new cluster costs a test, beside an earlier build: BEFORE=d2510bbf, ROUNDS=5
	PYTHONPATH=tests $(BIN)/python -m benchmarks.trips $(BEFORE) --rounds $(or $(ROUNDS),5)

bench-scaling: dev  ## measure workers, and how costs grow with partitions, clients, groups and brokers; updates docs/operations/scaling.md
	PYTHONPATH=tests $(BIN)/python -m benchmarks.scaling --rounds $(or $(ROUNDS),5)

bench-build: dev  ## make the compiled build for bench-compare, unless it is up to date
	@PYTHONPATH=tests $(BIN)/python -m benchmarks.compare.compiled

bench-compare: dev  ## compare the compiled build with Apache Kafka and update docs/internals/performance.md, or with an earlier build: BEFORE=<commit>; ROWS="1 5 6" selects rows, ROUNDS=5, ADD=1 keeps earlier rounds, SCALE=0.1 is quicker
ifdef BEFORE
	$(if $(if $(ROWS),$(filter-out 0,$(COMPILED)),goals),@$(MAKE) --no-print-directory bench-build)
	PYTHONPATH=tests $(BIN)/python -m benchmarks.compare.builds "$(BEFORE)" $(if $(ROWS),--rows "$(ROWS)") \
	  $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(SCALE),--scale $(SCALE)) $(if $(SETTINGS),--settings "$(SETTINGS)") \
	  $(if $(filter-out 0,$(COMPILED)),--compiled) $(if $(filter-out 0,$(KAFKA)),--kafka) \
	  $(if $(filter-out 0,$(SCRAPED)),--scraped) $(if $(TURNS),--turns $(TURNS))
else
	@$(MAKE) --no-print-directory bench-build
	PYTHONPATH="$(CURDIR)/build/compiled:tests" $(BIN)/python -m benchmarks.compare --rows "$(ROWS)" \
	  $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(filter-out 0,$(ADD)),--add) --scale $(or $(SCALE),1) --publish
endif

explore-shop: dev  ## let the explorer search examples/shop for each of its four planted bugs, and for one in the mended shop
	$(BIN)/python examples/shop/explore_all.py

chaos: dev  ## inject faults into a cluster of real processes for MINUTES=2 and check the results; as root, each node gets its own network; by the seed, or with SECURE=yes, clients log in over TLS
	$(BIN)/python -P tests/campaigns/chaos/run.py --minutes $(or $(MINUTES),2) $(if $(SEED),--seed $(SEED)) \
	  $(if $(SECURE),$(if $(filter no,$(SECURE)),--no-secure,--secure))

test-kit-tasks: export PYTHONDONTWRITEBYTECODE =
test-kit-tasks: dev  ## do each everyday task of docs/testing/index.md ROUNDS=20 times with each client library, and print the slowest time of each; ONLY="retention and aiokafka" selects some
	PYTHONPATH=tests $(BIN)/python -m pytest -q -p campaigns.kit_tasks.rounds tests/campaigns/kit_tasks/tasks.py --rounds $(or $(ROUNDS),20) $(if $(ONLY),-k "$(ONLY)")

registry-chaos: dev  ## let three schema registries write for MINUTES=1 while they and their brokers are killed, and check that nothing is lost
	PYTHONPATH=tests $(BIN)/python -m campaigns.chaos.registry --minutes $(or $(MINUTES),1) $(if $(SEED),--seed $(SEED))

queue-chaos: dev  ## let workers of the SDK, confluent-kafka and Java share a queue for MINUTES=1 while they and the nodes fail, and check that no job is lost
	PYTHONPATH=tests $(BIN)/python -m campaigns.chaos.queues --minutes $(or $(MINUTES),1) $(if $(SEED),--seed $(SEED))

damage: dev  ## damage the files of real brokers at random for ROUNDS=20, and check that they heal and lose nothing; SEED=7 begins with that seed
	PYTHONPATH=tests $(BIN)/python -m campaigns.damage --rounds $(or $(ROUNDS),20) $(if $(SEED),--seed $(SEED))

soak: dev  ## run a steady load for MINUTES=5 at RATE (default: half the capacity) with RESTARTS=3 broker restarts per minute, and check for leaks
	$(BIN)/python tests/campaigns/soak/run.py --minutes $(or $(MINUTES),5) --restarts $(or $(RESTARTS),3) \
	  $(if $(RATE),--rate $(RATE))

holes: dev  ## check that each test in tests/campaigns/holes/README.md fails if its hole is opened again, and each test of a special case for a client library without that case; NAMES="..." selects some
	PYTHONPATH=tests $(BIN)/python -m campaigns.holes $(NAMES)

fuzz: dev  ## send FRAMES=1000000 damaged requests to a broker, before and after the login; SEED=7 repeats a run, WHO="unauthenticated user admin" selects attackers
	PYTHONPATH=tests $(BIN)/python -m campaigns.fuzz --frames $(or $(FRAMES),1000000) --seed $(or $(SEED),0) $(if $(WHO),--who $(WHO))

fuzz-cluster: dev  ## the same over TLS with a real cluster, for FRAMES=100000
	PYTHONPATH=tests $(BIN)/python -m campaigns.fuzz.real_cluster --frames $(or $(FRAMES),100000) --seed $(or $(SEED),0)

# Code of newer generators needs newer versions of protobuf and grpcio than Klamm supports. This generator needs Python
# 3.11 or 3.12 and an old protobuf, so it has its own environment.
GENERATOR := $(VENV)/generator
GENERATOR_PACKAGES := grpcio-tools==1.62.3 'setuptools<81'
GENERATOR_PYTHONS := $(PYTHON) python3.12 python3.11 $(wildcard $(HOME)/.pyenv/versions/3.1[12].*/bin/python)
GENERATOR_PYTHON = $(shell for python in $(GENERATOR_PYTHONS); do \
  $$python -c 'import sys; sys.exit(sys.version_info[:2] not in ((3, 11), (3, 12)))' 2>/dev/null && echo $$python && break; done)
NO_GENERATOR := The generator of the gRPC code needs Python 3.11 or 3.12, which this machine does not have

$(GENERATOR)/.made: Makefile | $(BIN)/python
	@test -n "$(GENERATOR_PYTHON)" || { echo "$(NO_GENERATOR)."; exit 1; }
	@echo "Installing the generator of the gRPC code"
	@$(GENERATOR_PYTHON) -m venv --clear $(GENERATOR)
	@$(GENERATOR)/bin/python -m pip install --quiet --disable-pip-version-check $(GENERATOR_PACKAGES)
	@touch $@

proto: dev $(GENERATOR)/.made  ## generate the gRPC code again
	cd .types && ../$(GENERATOR)/bin/python -m grpc_tools.protoc -I. --python_out=. --grpc_python_out=. \
	  --plugin=protoc-gen-mypy=../$(BIN)/protoc-gen-mypy --plugin=protoc-gen-mypy_grpc=../$(BIN)/protoc-gen-mypy_grpc \
	  --mypy_out=quiet:. --mypy_grpc_out=quiet:. klamm/proto/*.proto

proto-check:  ## check that the generated gRPC code is up to date
	@if test -z "$(GENERATOR_PYTHON)"; then echo "$(NO_GENERATOR), so the generated code is not checked."; \
	else $(MAKE) --no-print-directory proto-compare; fi

proto-compare: proto
	git diff --exit-code -- proto
	@new="$$(git ls-files --others --exclude-standard -- proto)"; test -z "$$new" || { echo "Commit these generated files: $$new"; exit 1; }

docs: dev  ## update the generated parts of docs/
	$(BIN)/python docs/write_compatibility.py
	$(BIN)/python docs/write_configuration.py

$(VENV)/.docs: pyproject.toml | $(BIN)/python
	@echo "Installing the tools that build the site"
	@$(INSTALL) '.[docs]'
	@touch $@

# The site brings the script that draws its diagrams, so that its readers' browsers ask no other server.
MERMAID_VERSION := 11.17.2
MERMAID := $(VENV)/mermaid-$(MERMAID_VERSION).min.js
MKDOCS = PATH="$(abspath $(BIN)):$$PATH" MERMAID_SCRIPT=$(MERMAID) NO_MKDOCS_2_WARNING=1 $(BIN)/python -m mkdocs

$(MERMAID): | $(BIN)/python
	@if command -v npm >/dev/null; then cd $(VENV) && packed=$$(npm pack --loglevel error mermaid@$(MERMAID_VERSION)) && \
	  tar -xzOf $$packed package/dist/mermaid.min.js > mermaid.part && mv mermaid.part $(notdir $@) && rm $$packed; \
	else echo "There is no npm to get Mermaid, so pages with a diagram will load it from unpkg.com."; fi

docs-site: same-place $(VENV)/.docs $(MERMAID)  ## build the documentation site in build/site; fails for a broken link
	$(MKDOCS) build

docs-serve: same-place $(VENV)/.docs $(MERMAID)  ## show the site at http://127.0.0.1:8000, and build it again when a page changes
	$(MKDOCS) serve --no-strict --livereload

access-table: dev  ## send every request to Klamm and to Apache Kafka, and update docs/reference/access-by-request.md; needs Java
	PYTHONPATH=tests $(BIN)/python -m contract.access_by_request

clean:  ## remove build products and .venv
	rm -rf $(VENV) .types _version.py build dist *.egg-info
