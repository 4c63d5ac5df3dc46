name: Tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *" # every night, with the search and the builds
  workflow_call:
    inputs:
      full:
        description: Also run the search and the builds
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: tests-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    env:
      FULL: ${{ inputs.full || github.event_name == 'schedule' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - name: List the jobs of .ci/noxfile.py
        id: list
        shell: bash
        run: |
          groups=(default areas)
          if [ "$FULL" = true ]; then groups+=(search builds); fi
          jobs=$(.ci/run --list --json --tags "${groups[@]}" | jq --compact-output 'map(.session)')
          echo "jobs=$jobs" >> "$GITHUB_OUTPUT"

  linux:
    name: ${{ matrix.job }}
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.plan.outputs.jobs) }}
    env:
      JOB: ${{ matrix.job }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version, and for the earlier build of the job `upgrade`
      # The test of other versions uses each Python that it finds. The last one runs everything else.
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: |
            3.15
            3.14
      - uses: actions/setup-java@d1374f8ac74474200d16ef8ecee22c7ae7a51880 # v6.3.0
        with:
          distribution: temurin
          java-version: "25"
      - name: Install micromamba, with which jobs get Maven 3.10, GCC 16, Node.js 26, S3 servers and other programs
        run: |
          "$CONDA/bin/conda" create --quiet --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge micromamba
      - name: Start a Kubernetes that has the image
        if: matrix.job == 'kubernetes'
        env:
          KUBECONFIG: ${{ runner.temp }}/kubeconfig
          KLAMM_TEST_ENGINE: unix:///var/run/docker.sock
        run: |
          "$CONDA/bin/conda" create --quiet --yes --prefix "$RUNNER_TEMP/kind" --override-channels --channel conda-forge \
            kubernetes-kind=0.31.0 kubernetes-client=1.34.3 kubernetes-helm=4.2.0
          export PATH="$RUNNER_TEMP/kind/bin:$PATH"
          make dev PYTHON=python3.14
          .venv/bin/python tests/packaging/containers/run.py --save "$RUNNER_TEMP/klamm.tar"
          kind create cluster --wait 5m
          kind load image-archive "$RUNNER_TEMP/klamm.tar"
          kubectl patch storageclass standard --patch '{"allowVolumeExpansion": true}'
          echo "$RUNNER_TEMP/kind/bin" >> "$GITHUB_PATH"
          echo "KLAMM_TEST_KUBECONFIG=$KUBECONFIG" >> "$GITHUB_ENV"
      # As root, the script installs kcat and the like, and tests can break the links between nodes.
      - name: Run the job
        run: |
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
          sudo env "PATH=$PATH:$RUNNER_TEMP/tools/bin" PYTHON=python3.14 \
            KLAMM_TEST_ENGINE=unix:///var/run/docker.sock "KLAMM_TEST_KUBECONFIG=$KLAMM_TEST_KUBECONFIG" .ci/run "$JOB"

  first-commands:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    env: # the README's commands must need no compiler
      CC: "false"
      CXX: "false"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - run: make cluster-up cluster-down
      - run: make test

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - run: make dev && .venv/bin/python tests/packaging/imitation/macos/run.py --native

  windows:
    runs-on: windows-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # for the version
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - run: python -m pip install --editable ".[dev]"
      # No broker runs on Windows, so these tests talk to fake ones. Those left out need a broker's log, uvloop or fork.
      - name: Test the SDK
        run: >-
          python -m pytest tests/unit/client/consume tests/unit/client/network tests/unit/client/produce
          tests/unit/proto/records --ignore tests/unit/client/consume/test_compacted_logs.py
          -k "not forked_child and not events_of_a_closed_loop"
      - name: Test that the commands load, and that those for servers ask for WSL
        run: python -m pytest tests/packaging/imitation/windows/clients.py -k "not test_the_sdk and not test_client_commands"
