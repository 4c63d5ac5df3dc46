# Start with `make cluster-up` and `make test`. `make help` lists all targets.
# lz4 has no wheel for a newer Python than the one in .python-version, so prefer that one.
PREFERRED_PYTHON := python$(shell cat .python-version)
PYTHON ?= $(shell $(PREFERRED_PYTHON) -c '' 2>/dev/null && echo $(PREFERRED_PYTHON) || echo python3)
VENV ?= .venv
BIN := $(VENV)/bin

.PHONY: help dev compile compiled-modules cluster-up cluster-down cluster-status cluster-clean demo-failover
.PHONY: test test-all check simulate chaos disasters bench proto messages pages docs pictures site wheels clean
.PHONY: check-types check-style check-layers check-platforms check-proto check-messages

# Keep bytecode even where the environment says not to. Otherwise every node, command and test would compile its modules again.
export PYTHONDONTWRITEBYTECODE =

# A virtual environment is tied to its folder. In a copied or moved clone it would run the code of the old one.
MADE_IN := $(shell cat $(VENV)/.made-in 2>/dev/null || pwd -P)
ifneq ($(MADE_IN),$(CURDIR))
ifneq ($(filter-out help clean,$(MAKECMDGOALS)),)
$(error $(VENV) was created in $(MADE_IN) and would run the code there. Remove it with: make clean)
endif
endif

help:  ## list all targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { \
	  line = sprintf("%-15s", $$1); count = split($$2, words, " "); \
	  for (i = 1; i <= count; i++) { \
	    if (length(line) + length(words[i]) > 79) { print line; line = sprintf("%15s", "") } \
	    line = line " " words[i] } \
	  print line }' Makefile

# Only the target `compile` compiles, so that the tests need not wait for it.
INSTALL := KLAMM_COMPILE=0 scripts/install $(VENV)

# A half-made environment is removed: the next run would take it for a complete one.
$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 14))' || \
	  { echo "Klamm needs Python 3.14 or newer. Choose one with: make PYTHON=python3.14 ..."; exit 1; }
	@echo "Creating $(VENV) with $$($(PYTHON) --version)"
	@$(PYTHON) -m venv $(VENV) && pwd -P > $(VENV)/.made-in || { rm -rf $(VENV); exit 1; }

$(VENV)/.run: pyproject.toml | $(BIN)/python
	@echo "Installing the dependencies of a cluster"
	@$(INSTALL) $(VENV) --editable '.[console,registry]'
	@touch $@

$(VENV)/.test: pyproject.toml | $(BIN)/python
	@echo "Installing the dependencies of the quick tests"
	@$(INSTALL) $(VENV) --editable '.[test]'
	@touch $@ $(VENV)/.run

$(VENV)/.dev: pyproject.toml | $(BIN)/python
	@echo "Installing the dependencies for development"
	@$(INSTALL) $(VENV) --editable '.[dev]'
	@mkdir -p .types && ln -sfn .. .types/klamm
	@touch $@ $(VENV)/.test $(VENV)/.run

dev: $(VENV)/.dev  ## install all tools and test libraries into .venv

# The compiler needs none of the dependencies, so it runs while they are installed.
compile: | $(BIN)/python  ## compile the loops over records, if they have changed and there is a C compiler
	@$(MAKE) --silent --jobs 2 $(VENV)/.run compiled-modules

compiled-modules:
	@$(BIN)/python -P compiled/build.py

cluster-up: compile  ## start a cluster with 3 controllers and 3 brokers; UP_OPTIONS="--kafka-port 19092" passes options to `klamm up`
	@$(BIN)/klamm up $(UP_OPTIONS)

cluster-down: $(VENV)/.run  ## stop the cluster; its data is kept
	@$(BIN)/klamm down

cluster-status: $(VENV)/.run  ## show the state of controllers, brokers and topics
	@$(BIN)/klamm status --profile local

cluster-clean: $(VENV)/.run  ## delete the cluster and its data, after asking
	@$(BIN)/klamm clean

demo-failover: compile  ## kill brokers and controllers under load, and check that no record is lost
	@$(BIN)/klamm demo failover

# The tests of a file run in one worker, because they share a cluster. tests/conftest.py puts long files first.
# A new worker would run the test again that has ended the last one, and so wait for its time-out again.
PYTEST = $(BIN)/python -m pytest --dist loadfile --no-loadscope-reorder --max-worker-restart 0 --durations 10
PYTEST += --randomly-seed $(or $(TEST_SEED),0) $(if $(TEST_SEED),--hypothesis-profile search --hypothesis-seed $(TEST_SEED))

test: $(VENV)/.test  ## run the quick tests: units of the core, one seed of each simulated world, and a real cluster
	$(PYTEST) -n $(or $(TEST_WORKERS),2) --job quick

# Tests with real processes spend much of their time waiting, so it takes three workers to keep two cores busy.
test-all: dev  ## run all tests, or with JOB=sdk those of one job of CI; some need Java, kcat or root, and are skipped without; TEST_SEED=7 changes their order and examples
	$(PYTEST) -n $(or $(TEST_WORKERS),3) $(if $(JOB),--job $(JOB))

# .ci/run uses nox. It has its own environment, so that its dependencies cannot hide one that the tests lack.
$(VENV)/nox/.made: Makefile | $(BIN)/python
	@echo "Installing nox"
	@$(BIN)/python -m venv --clear $(VENV)/nox
	@$(INSTALL) $(VENV)/nox 'nox>=2025.10'
	@touch $@

WHEEL_TOOLS := $(VENV)/wheel-tools
WHEEL_PACKAGES := 'build>=1.4' 'cibuildwheel>=4.2' 'auditwheel>=6.4; sys_platform == "linux"' 'patchelf; sys_platform == "linux"'
# On Linux, cibuildwheel builds in containers.
wheels: LOCAL ?= $(shell test "$$(uname)" != Linux || docker info >/dev/null 2>&1 || echo 1)

$(WHEEL_TOOLS)/.made: Makefile | $(BIN)/python
	@echo "Installing the tools that build wheels"
	@$(BIN)/python -m venv --clear $(WHEEL_TOOLS)
	@$(INSTALL) $(WHEEL_TOOLS) $(WHEEL_PACKAGES)
	@touch $@

# Each wheel is built from the sdist, which shows that this is complete.
wheels: $(WHEEL_TOOLS)/.made  ## build and try the sdist, the pure wheel and the compiled wheels in dist/; without Docker, or with LOCAL=1, compile only for this Python
	@rm -rf dist build/wheels
	KLAMM_COMPILE=0 $(WHEEL_TOOLS)/bin/python -m build --quiet --outdir dist .
	scripts/check-wheel $(BIN)/python dist/*-any.whl pure
	$(if $(filter-out 0,$(LOCAL)),scripts/build-local-wheel $(WHEEL_TOOLS),$(WHEEL_TOOLS)/bin/python -m cibuildwheel --output-dir dist dist/*.tar.gz)
	@ls dist

check: check-types check-style check-layers check-platforms check-proto check-messages  ## check types, style, layers and the generated code

check-types: dev
	$(BIN)/mypy

check-style: dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

check-layers: dev
	$(BIN)/lint-imports --no-logo
	$(BIN)/python -m pytest --quiet --job lint

check-platforms: dev
	scripts/check-platform $(VENV) darwin compiled base proto transport cluster node faults controller broker client operations schemas kafka_client registry tables tasks deploy migration console testing cli
	scripts/check-platform $(VENV) win32 base proto transport client operations

check-proto: dev
	@rm -rf $(GENERATOR)/klamm && $(MAKE) --no-print-directory proto PROTO_OUT=$(GENERATOR)
	@test "$$(cat $(GENERATOR)/klamm/proto/*_pb2*.py* | cksum)" = "$$(cat proto/*_pb2*.py* | cksum)" || \
	  { echo "The generated code in proto/ is out of date. Run: make proto"; exit 1; }

check-messages: dev
	$(BIN)/python scripts/write_kafka_messages.py --check

simulate: dev  ## run all simulated worlds with faults, for SEEDS=1000 seeds from FIRST=0; SEED=17 or SEED=17 WORLD=share prints the events of one; DAMAGE=all damages files in every run
	PYTHONPATH=tests $(BIN)/python -m simulator $(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),1000) --first $(or $(FIRST),0)) $(if $(DAMAGE),--damage $(DAMAGE)) $(if $(WORLD),--world $(WORLD))

bench: dev  ## measure Klamm alone, beside Apache Kafka or beside an earlier commit; ROWS="latency jobs" selects rows, OPTIONS=--help says more
	PYTHONPATH=tests $(BIN)/python -m benchmarks $(ROWS) $(OPTIONS)

chaos: dev  ## inject faults into a cluster of real processes and check the results; takes MINUTES=2 or ROUNDS, SEED, SECURE=yes or no, and CAMPAIGN=chaos, registry, queues, service, django, damage, bucket or soak
	PYTHONPATH=tests $(BIN)/python -m campaigns $(or $(CAMPAIGN),chaos) $(if $(MINUTES),--minutes $(MINUTES)) \
	  $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(SEED),--seed $(SEED)) \
	  $(if $(SECURE),$(if $(filter no,$(SECURE)),--no-secure,--secure))

disasters: dev  ## restore a cluster and fail over to a standby while clients keep running, and check what is lost; takes RESTORES=10, FAILOVERS=10, SEED, and STORE=folder, garage or seaweedfs
	PYTHONPATH=tests $(BIN)/python -m campaigns.restores $(if $(RESTORES),--restores $(RESTORES)) \
	  $(if $(FAILOVERS),--failovers $(FAILOVERS)) $(if $(SEED),--seed $(SEED)) $(if $(STORE),--store $(STORE))

# Generated code needs a protobuf and a grpcio at least as new as its generator. So this is the lowest version that
# pyproject.toml allows, in an environment of its own.
GENERATOR := $(VENV)/generator
PROTO_OUT := .types
GENERATOR_PACKAGES := grpcio-tools==1.75.1

$(GENERATOR)/.made: Makefile | $(BIN)/python
	@echo "Installing the generator of the gRPC code"
	@$(BIN)/python -m venv --clear $(GENERATOR)
	@$(INSTALL) $(GENERATOR) $(GENERATOR_PACKAGES)
	@touch $@

PROTOC := $(abspath $(GENERATOR))/bin/python -m grpc_tools.protoc -I.

# Every contract gets its messages, and those with a service also get stubs.
proto: dev $(GENERATOR)/.made  ## generate the gRPC code again
	cd .types && $(PROTOC) --plugin=../$(BIN)/protoc-gen-mypy \
	  --python_out=../$(PROTO_OUT) --mypy_out=quiet:../$(PROTO_OUT) klamm/proto/*.proto
	cd .types && $(PROTOC) --plugin=../$(BIN)/protoc-gen-mypy_grpc \
	  --grpc_python_out=../$(PROTO_OUT) --mypy_grpc_out=quiet:../$(PROTO_OUT) $$(grep -l '^service ' klamm/proto/*.proto)

messages: dev  ## generate the typed classes of Kafka's messages again
	$(BIN)/python scripts/write_kafka_messages.py

$(VENV)/.docs: pyproject.toml | $(BIN)/python
	@echo "Installing the tools that build the site"
	@$(INSTALL) $(VENV) --editable '.[docs]'
	@touch $@

# The site brings the script that draws its diagrams, so that its readers' browsers ask no other server.
MERMAID_VERSION := 11.17.2
MERMAID_SHA256 := 581ed7d74bd9048d0e3a91363927d72ef22942d7722546b27f7cc29e35390eb8
MERMAID := $(VENV)/mermaid-$(MERMAID_VERSION).min.js
MKDOCS = MERMAID_SCRIPT=$(MERMAID) NO_MKDOCS_2_WARNING=1 $(BIN)/python -m mkdocs

$(MERMAID): | $(BIN)/python
	@if command -v npm >/dev/null; then cd $(VENV) && packed=$$(npm pack --loglevel error mermaid@$(MERMAID_VERSION)) && \
	  tar -xzOf $$packed package/dist/mermaid.min.js > mermaid.part && rm $$packed && \
	  echo "$(MERMAID_SHA256)  mermaid.part" | $$(command -v sha256sum || echo shasum -a 256) -c - && \
	  mv mermaid.part $(notdir $@); \
	else echo "There is no npm to get Mermaid, so the site will show the text of its diagrams."; fi

pages: dev  ## write the generated pages of the manual again, such as the reference of the commands and the SDK
	$(BIN)/python docs/write_compatibility.py
	$(BIN)/python docs/write_configuration.py
	$(BIN)/python docs/write_problems.py
	$(BIN)/python docs/write_reference.py

docs: pages $(VENV)/.docs $(MERMAID)  ## also build the site in build/site; SERVE=1 shows it at http://127.0.0.1:8000 while you write
	$(MKDOCS) $(if $(SERVE),serve --no-strict --livereload,build)

pictures: dev compile  ## take all pictures of the manual again, in docs/images; needs Chromium and the font DejaVu Sans Mono
	@command -v chromium >/dev/null || command -v google-chrome >/dev/null || { echo "Install Chromium first." >&2; exit 1; }
	PICTURES="$(CURDIR)/docs/images" $(BIN)/python -m pytest -p no:randomly tests/integration/console/test_in_browser.py \
	  tests/integration/sdk/test_examples.py::test_a_frame_is_written_scanned_queried_and_drawn
	$(BIN)/python docs/record_demo.py

site: $(VENV)/.docs $(MERMAID)  ## only build the site; SITE=FOLDER says where
	$(MKDOCS) build $(if $(SITE),--site-dir $(SITE))

clean:  ## remove build products and .venv
	rm -rf $(VENV) .types _version.py compiled/v*/ build dist *.egg-info
