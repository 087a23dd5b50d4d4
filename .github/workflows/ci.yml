# Runs `.ci/run` on each change, `scripts/check --all` and DeerFlow's suites each night, and the
# other steps of `scripts/check --release` each week. A version's tag builds a release once the
# first three have passed. It publishes nothing: CONTRIBUTING.md has those steps.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
    - cron: "47 6 * * 6" # the steps of a release
  workflow_dispatch:

permissions:
  contents: read

# Some tests change their user, so every user must be able to run Python.
env: {UV_PYTHON_INSTALL_DIR: /opt/python, UV_PYTHON_BIN_DIR: /usr/local/bin}

jobs:
  ci:
    if: github.event.schedule != '47 6 * * 6'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # Tests make network namespaces and mounts, and need an init that reaps orphans.
    container: {image: "debian:trixie", options: --init --privileged}
    steps:
      - name: Install git, without which the checkout has no history
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0} # the compatibility tests build the previous release
      # Debian's Go and Node.js are too old for the clients.
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3 # for the other Pythons
        with: {init-shell: none}
      - run: .ci/run

  all:
    if: >-
      github.ref_type == 'tag' ||
      github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 240
    # The tests mount their own files into containers, so the engine must run inside this one.
    container:
      image: debian:trixie
      options: --init --privileged --volume /var/lib/docker
    env: {DOCKER_HOST: "unix:///run/tests-docker.sock"}
    steps:
      - name: Install git, Docker and Compose
        run: |
          apt-get update
          apt-get install -y --install-recommends ca-certificates git docker.io docker-compose
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-java@v6
        with: {distribution: temurin, java-version: "25"}
      - uses: stCarolas/setup-maven@v5.1
        with: {maven-version: 3.10.3}
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3 # for OpenSSL 4 and the other Pythons
        with: {init-shell: none}
      - name: Run all tests
        run: |
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
          scripts/check --all
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: logs, path: build/check}

  # DeerFlow has no stable interface for a store, so any of its commits can break the plugin.
  deerflow:
    if: >-
      github.ref_type == 'tag' ||
      github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix: {version: [main, release]}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: debian:trixie
      options: --init --privileged --volume /var/lib/docker
    env: {DOCKER_HOST: "unix:///run/tests-docker.sock", VERSION: "${{ matrix.version }}"}
    steps:
      - name: Install git, Python, Docker and Compose
        run: |
          apt-get update
          apt-get install -y --install-recommends ca-certificates git python3 docker.io docker-compose
          git config --system --add safe.directory "*"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/checkout@v7
        with: {repository: bytedance/deer-flow, ref: main, fetch-depth: 0, path: build/deer-flow}
      - if: matrix.version == 'release'
        working-directory: build/deer-flow
        run: git checkout "$(git tag --sort=-version:refname | grep -E -m 1 '^v[0-9.]+$')"
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - name: Install DeerFlow's dependencies, and put its source on their path
        working-directory: build/deer-flow/backend
        run: |
          uv sync --locked --no-install-workspace --python 3.12 --extra redis --extra postgres
          uv pip install msgpack
          ls -d "$PWD"/packages/*/ >.venv/lib/python3.12/site-packages/deerflow.pth
      - name: Run the suites
        run: |
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
          export TENURE_DEERFLOW_MAIN="$PWD/build/deer-flow"
          export TENURE_DEERFLOW_RELEASE="$PWD/build/deer-flow"
          scripts/check --release "deerflow/$VERSION"
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: "deerflow-${{ matrix.version }}", path: build/check-release}

  # The next Python, and the newest release of each library. A failure holds up no release.
  next:
    if: github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: {image: "debian:trixie", options: --init --privileged}
    steps:
      - name: Install git
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - run: scripts/setup --all && tests/python/matrix --tags next

  # The tests' bounds on times. A shared runner may miss one, so a failure holds up no release.
  bounds:
    if: github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container:
      image: debian:trixie
      options: --init --privileged --volume /var/lib/docker
    env: {DOCKER_HOST: "unix:///run/tests-docker.sock"}
    steps:
      - name: Install git, Docker and Compose
        run: |
          apt-get update
          apt-get install -y --install-recommends ca-certificates git docker.io docker-compose
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-java@v6
        with: {distribution: temurin, java-version: "25"}
      - uses: stCarolas/setup-maven@v5.1
        with: {maven-version: 3.10.3}
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - name: Run the tests that have bounds
        run: |
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
          scripts/setup --all
          tests/bench/run bounds

  # The newest gcc, clang and C libraries, with warnings as errors. A failure holds up no release.
  next-c:
    if: github.event.schedule == '17 2 * * *' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: {image: "debian:testing", options: --init --privileged}
    env: {TENURE_WERROR: "1"}
    steps:
      - name: Install git
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - run: scripts/check
      - run: echo "$PWD/build/venv/bin" >>"$GITHUB_PATH" # it may have the CMake
      - run: cmake --preset clang && cmake --build --preset clang
      - name: Test the installed libraries, which the other jobs build with clang
        run: |
          cmake --preset release && cmake --build --preset release --target installed
          cmake --install build/release --prefix "$PWD/build/installed/prefix"
          ctest --preset release -L installed

  # `all`, DeerFlow's suites and the bounds run each night. The other benchmarks need a quiet machine.
  list-steps:
    if: github.event.schedule == '47 6 * * 6' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs: {names: "${{ steps.list.outputs.names }}"}
    steps:
      - uses: actions/checkout@v7
      - id: list
        shell: bash # which fails if a command of the pipe does
        run: |
          names=$(scripts/check --release --list | cut -d ' ' -f 1 |
              grep -vE '^(all$|bench/|deerflow/)' | jq -cnR '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  step:
    needs: list-steps
    strategy:
      fail-fast: false
      matrix: {name: "${{ fromJSON(needs.list-steps.outputs.names) }}"}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:trixie
      options: --init --privileged --volume /var/lib/docker
    env: {DOCKER_HOST: "unix:///run/tests-docker.sock", STEP: "${{ matrix.name }}"}
    steps:
      - name: Install git, Python, Docker and Compose
        run: |
          apt-get update
          apt-get install -y --install-recommends ca-certificates git python3 docker.io docker-compose
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v7
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-java@v6
        with: {distribution: temurin, java-version: "25"}
      - uses: stCarolas/setup-maven@v5.1
        with: {maven-version: 3.10.3}
      - uses: astral-sh/setup-uv@v10.1.0
      - run: uv python install # that of .python-version
      - run: apt-get install -y libatomic1 # for Node.js
      - uses: actions/setup-node@v7
        with: {node-version: 26}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      - name: Run the step
        run: |
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
          scripts/check --release "$STEP"
      - if: failure()
        uses: actions/upload-artifact@v7
        with: {name: "step-${{ strategy.job-index }}", path: build/check-release}

  release:
    if: github.ref_type == 'tag'
    needs: [ci, all, deerflow]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # For the Debian packages, of which python3-tenure needs Debian 13.
    container: debian:trixie
    steps:
      - name: Install git
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
      - run: scripts/release
      - uses: actions/upload-artifact@v7
        with: {name: release, path: build/dist}
