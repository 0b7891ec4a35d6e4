# `make run` starts it, `make test` proves it, `make setup` makes the environment alone. Everything lives in .venv.
# `make run` prints only the broker's one line on standard output; the rest goes to standard error.
VENV := .venv
BIN := $(VENV)/bin
# Debian's package python3.11 brings no command of the name python3.
PYTHON ?= $(shell command -v python3 || echo python3.11)
ARGS ?=
INSTALL ?= $(BIN)/python -m pip install
LOCK := requirements.lock
C_MODULE := rafka/_speedups.abi3.so
# pip and uv take the lock's versions, also for the environment in which they build a package.
LOCKED := $(addsuffix CONSTRAINT=$(LOCK),PIP_ PIP_BUILD_ UV_ UV_BUILD_)
# Tests start thousands of Python processes. Without bytecode, each would compile every file that was edited.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help setup lock run fast fast-sim docs lint check test test-slow test-sim test-stalls test-fast
.PHONY: test-quick test-quick-node test-quick-rest
.PHONY: test-peers test-engines test-long test-sdks test-python bench sim sim-nodes
help:
	@echo "make run           make .venv with what running needs, and start a broker with its data in ./data"
	@echo "                   ARGS='--listen 0.0.0.0:9092' and the like are passed on to 'rafka run'"
	@echo "make setup         make .venv with Rafka and its development tools"
	@echo "make lock          pin new requirements in requirements.lock; UPGRADE=--upgrade takes the newest versions"
	@echo "make fast          compile the hot modules of this checkout; needs a C compiler"
	@echo "make fast-sim      also compile the hot modules of the simulator, for long sweeps"
	@echo "make docs          build the manual as a site with search, in build/site"
	@echo "make bench         Rafka and Apache Kafka side by side; needs a JDK, Maven and Go (BENCH=--help lists options)"
	@echo "make sim           simulate some hundred seeds that the newest commit chooses (SEEDS=300)"
	@echo "make sim-nodes     simulate such seeds on clusters of three nodes"
	@echo "make check         lint, and the tests nearest to the files that differ from HEAD (or from SINCE=commit)"
	@echo "make test          in three minutes: lint, types, the core, short simulations, and real clients and brokers"
	@echo "make test-slow     the other tests that need only Python, with the examples of the manual"
	@echo "make test-sim      the simulator's own tests, the planted bugs, and new seeds of every workload"
	@echo "make test-stalls   the tests that use real processes and clocks, while these stall at random"
	@echo "make test-fast     make fast, then tests and simulations on the compiled modules"
	@echo "make test-peers    tests with Java, Go, Node.js, databases, kcat and Chromium, and installations by pip, uv and pipx"
	@echo "make test-engines  the recipes for PyFlink and Spark, which download about a gigabyte"
	@echo "make test-long     the tests that take too long for CI, with the nemesis and a soak (SOAK_MINUTES=30)"
	@echo "make test-sdks     build, lint and test the SDKs in Rust, Java and JavaScript, and run the conformance kit on all"
	@echo "make test-python PYTHON=python3.15   a broker, a simulation and the core's quick tests on another Python"

# An environment whose Python is too old, or gone, is recreated.
IS_SUPPORTED := -c 'import sys; sys.exit(sys.version_info < (3, 11))'
ifneq ($(shell [ ! -e $(VENV)/pyvenv.cfg ] || $(BIN)/python -S $(IS_SUPPORTED) 2>/dev/null || echo stale),)
.PHONY: $(BIN)/python $(BIN)/uv $(VENV)/.runs $(VENV)/.ready $(VENV)/.docs
endif

# Debian packages ensurepip separately. The next run must not mistake an incomplete venv for a working one.
$(BIN)/python:
	@$(PYTHON) $(IS_SUPPORTED) || { echo "Rafka needs Python 3.11 or later: install one," \
	"and name it if it is not python3, as in 'make run PYTHON=python3.13'" >&2; exit 1; }
	@echo "making $(VENV)" >&2
	@[ ! -e $(VENV)/pyvenv.cfg ] || rm -r $(VENV)
	@if $(PYTHON) -c 'import ensurepip' 2>/dev/null; then $(PYTHON) -m venv $(VENV); \
	else $(PYTHON) -m venv --without-pip $(VENV) && $@ tools/get_pip.py; fi >&2 || { rm -rf $(VENV); exit 1; }

# The stamps make a second start free: pip runs again only when pyproject.toml or the lock has changed.
$(VENV)/.runs: pyproject.toml $(LOCK) | $(BIN)/python
	@echo "installing what running needs into $(VENV); this usually takes less than a minute" >&2
	@$(LOCKED) $(INSTALL) --quiet --editable '.[web]' >&2
	@$(BIN)/python -m compileall -q rafka >&2
	@touch $@

# uv installs the development tools several times faster than pip. It does not read pip's configuration, so it is told
# pip's index, and pip takes over if uv fails.
PIP_INDEX = $$(PYTHONPATH=tools $(BIN)/python -c 'import get_pip; print(get_pip.index_url())')
UV_INSTALL = UV_DEFAULT_INDEX=$${UV_DEFAULT_INDEX:-$(PIP_INDEX)} $(LOCKED) $(BIN)/uv pip install --quiet
install_extra = { $(UV_INSTALL) --python $(BIN)/python --editable '.[$(1)]' || $(LOCKED) $(INSTALL) --quiet --editable '.[$(1)]'; } >&2

$(BIN)/uv: | $(BIN)/python
	@$(LOCKED) $(INSTALL) --quiet uv >&2

$(VENV)/.ready: pyproject.toml $(LOCK) | $(BIN)/uv
	@echo "installing what running and developing need into $(VENV)" >&2
	@$(call install_extra,dev)
	@$(BIN)/python -m compileall -q -j 0 rafka >&2
	@touch $(VENV)/.runs $@

$(VENV)/.docs: pyproject.toml $(LOCK) | $(BIN)/uv
	@echo "installing what building the manual needs into $(VENV)" >&2
	@$(call install_extra,docs)
	@touch $@

# Without a compiler the script prints one line and leaves no file, so the next start tries again.
$(C_MODULE): rafka/_speedups.c | $(BIN)/python
	@$(BIN)/python tools/build_speedups.py

setup: $(VENV)/.ready $(C_MODULE)

# One lock serves every Python and system. It leaves out setuptools: a library without a wheel chooses its own.
UPGRADE ?=
lock: | $(BIN)/uv
	$(BIN)/uv pip compile --quiet pyproject.toml --all-extras --group build --universal --python-version 3.11 \
		--no-emit-package setuptools --no-annotate --custom-compile-command 'make lock' --output-file $(LOCK) $(UPGRADE)

HINT := ("" if FINDER.modules else "; `make fast` makes the compiled build, which is faster")
run: $(VENV)/.runs $(C_MODULE)
	@$(BIN)/python -c 'from rafka import FINDER, speedups; print(f"build: {FINDER}; {speedups.status()}" + $(HINT))' >&2
	@exec $(BIN)/rafka run --data-dir ./data $(ARGS)

fast: setup
	$(BIN)/python -m tools.native.build

fast-sim: setup
	$(BIN)/python -m tools.native.build --simulator

docs: setup $(VENV)/.docs
	$(BIN)/python -m tools.site

lint: setup
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy
	$(BIN)/lint-imports

NEEDS_PEERS := jvm or matrix or install or browser or prometheus or services or sdk or engines
# Each of these has a target of its own.
SEPARATE := long or $(NEEDS_PEERS)
test test-quick-node test-quick-rest test-slow test-sim test-stalls check: export RAFKA_PURE := 1
test-peers test-engines test-long test-sdks test-python: export RAFKA_PURE := 1

# These three parts take about equally long, and each uses one core. --keep-going reports the failures of all.
test: setup
	@$(MAKE) --no-print-directory --keep-going -j3 lint test-quick

# tests/quick.py chooses the tests. Each half imports only its own files, whereas xdist's workers would import all.
QUICK = $(BIN)/python -m pytest -q --quick -m 'not ($(SEPARATE))'
test-quick: test-quick-node test-quick-rest

test-quick-node: setup
	$(QUICK) tests/core/node

# The seeds are fixed, so that a clone gives everybody the same answer. The tests run even if a seed fails, so that
# one run shows all failures.
test-quick-rest: setup
	@failed=0; set -x; \
	$(BIN)/rafka sim --seeds 1..16 --time 1000 --jobs 1 || failed=1; \
	$(BIN)/rafka sim --seeds 1..4 --nodes 3 --time 1000 --jobs 1 || failed=1; \
	$(QUICK) --ignore tests/core/node && exit $$failed

# With BRIEF=1, tests get fewer examples, seeds and cases, and the costliest are left out (tests/brief.py).
NO_COSTLY = $(if $(BRIEF),--no-costly)
PYTEST = $(BIN)/python -m pytest $(if $(BRIEF),-p tests.brief) $(NO_COSTLY)

# Collecting the tests once writes their bytecode, which each worker would otherwise compile at the same time, and an
# index of their marks, with which the workers skip most files (tests/marks_index.py). The real run reports the errors
# of the collection.
MARKS := $(VENV)/marks.json
$(MARKS): $(VENV)/.ready $(wildcard tests/slow_tests.txt $(addsuffix .py,tests/* tests/*/* tests/*/*/* tests/*/*/*/* tests/*/*/*/*/*))
	@rm -f $@
	@$(BIN)/python -m pytest --collect-only -qq --write-marks=$@ >/dev/null || true

# Four workers keep two cores busy, because many of these tests wait for processes. The test that compares two
# Pythons is left to `make test-python`.
test-slow: $(MARKS)
	$(PYTEST) --read-marks=$(MARKS) -n 4 --dist worksteal -m 'not (quick or simulator or $(SEPARATE))' \
		--deselect tests/package/test_interpreter.py::test_a_seed_gives_the_same_history_as_on_the_reference_python

# All workloads share these seeds in turn, so a new one does not lengthen the run. `--profile all` leaves out four
# profiles whose runs are long, and they get a few seeds of their own. The timeout is long because `.ci/run` gives
# this target a low priority, at which a test can take ten times its CPU time.
WORKLOAD_SEEDS ?= 100
SHARES ?= --min-shares tests/sim/shares.json
SIM_TESTS = tests/sim tests/cli/sim tests/test_docs.py $(shell grep -rl --include='test_*.py' --exclude-dir=sim mark.simulator tests)
SWEEP = $(MAKE) --no-print-directory sim
test-sim: setup
	@failed=0; \
	$(PYTEST) -n 2 --dist worksteal --timeout 1200 -m 'simulator and not (quick or $(SEPARATE))' $(SIM_TESTS) || failed=1; \
	$(SWEEP) SEEDS=$(WORKLOAD_SEEDS) SIM='--profile all --time 2000 $(SHARES)' || failed=1; \
	$(SWEEP) SEEDS=10 NODES=3 || failed=1; \
	$(SWEEP) SEEDS=4 SIM='--profile topologies' || failed=1; \
	$(SWEEP) SEEDS=4 SIM='--profile backup --time 2000' || failed=1; \
	$(SWEEP) SEEDS=4 SIM='--profile mixed --time 2000' || failed=1; \
	$(SWEEP) SEEDS=2 SIM='--profile mirrors --time 2000' && exit $$failed

# Two tests are left out, because they assert which nodes are stopped. Rarely, the end of a stall undoes a test's own SIGSTOP.
test-stalls: setup
	$(BIN)/python -m tools.stalls $(BIN)/python -m pytest -q -rfE -n 6 --dist worksteal -m 'not (simulator or $(SEPARATE))' \
		$(addprefix --ignore tests/,core net sim) -k 'not (looked_at_hurt_and_stopped or followed_with_and_without_proc)'

COMPILED_IO_TESTS = $(if $(BRIEF),$(BRIEF_IO_TESTS),tests/io tests/clients)
BRIEF_IO_TESTS = $(addprefix tests/io/,drivers test_connections.py test_disk_laws.py test_faults.py) tests/clients/test_restart.py
# Without --fresh, the verdicts that the pure build has left for the same seeds would be taken over.
test-fast: export RAFKA_PURE := 0
test-fast: fast
	$(BIN)/python -m pytest -q -p tests.brief $(NO_COSTLY) -n 2 --dist worksteal -m 'not (pure or slow or $(SEPARATE))' \
		tests/package/test_builds.py tests/tools/test_build.py tests/net \
		$(addprefix tests/core/,test_*.py log node record replication coordinator/transaction) $(COMPILED_IO_TESTS)
	@$(MAKE) --no-print-directory sim SEEDS=30 SIM='--time 1000 --fresh'
	@$(MAKE) --no-print-directory sim SEEDS=8 SIM='--nodes 3 --time 1000 --fresh'

SINCE ?= HEAD
check: lint
	@set -ef; tests=$$($(BIN)/python -m tools.affected_tests $(SINCE)); echo "$$tests"; \
	$(BIN)/python -m pytest -q -n 2 --dist loadfile -m 'not ($(SEPARATE))' $$tests

# A file's tests share their servers, so they stay on one worker.
test-peers: setup $(VENV)/.docs $(MARKS)
	$(PYTEST) --read-marks=$(MARKS) -n 3 --dist loadfile -m '($(NEEDS_PEERS)) and not (sdk or engines or long)'

test-engines: setup
	$(BIN)/python -m pytest -m 'engines and not long'

# `.ci/run` runs the tests of four targets only briefly, so they run here in full, and it leaves out the engines.
# A run takes hours, so it goes on after a failure.
test-long: setup
	@failed=0; \
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin || failed=1; \
	$(BIN)/python -m pytest -m long || failed=1; \
	$(MAKE) --no-print-directory --keep-going test-slow test-sim test-peers test-fast test-engines WORKLOAD_SEEDS=280 && exit $$failed

test-sdks: setup
	$(BIN)/python -m pytest -n 2 --dist loadfile -m 'sdk and not long' tests/sdk

# The other Python gets an environment of its own, and must simulate the same history as the one in .venv.
# The tests import too little to repay the bytecode of every library. A new Python lacks some wheels, and optimising
# their C would take minutes.
OTHER = .peers/venv-$(shell $(PYTHON) -c 'import platform; print(platform.python_version())')
TESTS ?= tests/package/test_interpreter.py tests/core tests/net tests/testing
test-python: setup
	$(BIN)/uv venv --quiet --allow-existing --python "$$($(PYTHON) -c 'import sys; print(sys.executable)')" $(OTHER)
	CFLAGS=-O0 $(UV_INSTALL) --python $(OTHER)/bin/python \
		--editable '.[web,otel,test,streams,sql,postgres,mysql,http,s3,mqtt,redis,nats,rabbitmq,wasm,yaml,iceberg]'
	REFERENCE_PYTHON=$(abspath $(BIN))/python $(OTHER)/bin/python -m pytest -q -p tests.brief -m 'not (slow or $(SEPARATE))' \
		$(TESTS)

# The script runs the compiler itself, because it also works without one. PEERS is accepted and has no effect.
BENCH ?=
bench: setup
	$(BIN)/python bench/side_by_side $(BENCH)

# Every commit has seeds of its own; the command that is printed runs them again, anywhere.
SEEDS ?= 300
NODES ?= 1
SIM ?= --nodes $(NODES) --time 1000
sim: setup
	@first=$$(printf '%d' 0x$$(git rev-parse --short=6 HEAD 2>/dev/null || echo 1)); \
	words="sim --seeds $$first..$$((first + $(SEEDS) - 1)) $(SIM) --jobs 2"; \
	echo "rafka $$words"; $(BIN)/rafka $$words

sim-nodes:
	@$(MAKE) --no-print-directory sim NODES=3 SEEDS=60
