# Thermocline: every command for developers and CI. `make help` lists those marked ##, and with ALL=1 also ###.
#
# `test` and `verify` share the dev profile (dependencies and the engine are optimised in it). `run` and the benches use the
# release profile. `package`, `image` and the cluster benches also rebuild the node with LTO and PGO, unless PGO=no.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

TARGET := $(or $(CARGO_TARGET_DIR),target)
SHELL_SCRIPTS = $(shell grep -lE '^.!.*sh$$' scripts/* .ci/*)
CARGO := cargo
DEMO := $(CARGO) build --locked --release --package thermoctl --package thermocline-node
RELEASE := $(DEMO) --package thermocline-benches
OPTIMIZED := $(RELEASE) $(if $(filter no,$(PGO)),,--bin thermoctl --bin thermocline-benches; scripts/optimize-node)

.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(MAKEFILE_LIST))

##@ Getting started

help: ## List the main targets (ALL=1: every target)
	@awk -F ':.* ##+ ' '/^##@ / { print gap substr($$0, 5); gap = "\n" } \
		/^[a-z0-9-]+:.* ##$(if $(ALL),+) / { printf "  %-17s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)

bootstrap: ## Install missing build and test dependencies (Debian, Ubuntu), or list them
	@scripts/bootstrap --tests

run: ## Build optimised, start a local cluster, import real data, watch it tier (about 6 minutes after the build; or ARGS=--layers)
ifneq ($(filter --layers,$(ARGS)),)
	@scripts/bootstrap
	@$(DEMO)
	@$(TARGET)/release/thermoctl demo $(ARGS)
else
	@scripts/bootstrap --data
	@$(DEMO) --no-default-features
	@$(TARGET)/release/thermoctl demo $(if $(findstring --seconds,$(ARGS)),,--seconds 150) \
		$(if $(findstring --html,$(ARGS)),,--html $(TARGET)/heat.html) $(ARGS)
endif

##@ Tests

test: bootstrap ## Tests and doctests with short soaks, and a smoke test on Kubernetes
	@scripts/test

test-slow: bootstrap ## The simulations and the slow cluster tests; CI runs them after make test (ARGS=FILTER)
	@scripts/test --suite slow $(ARGS)

test-long: bootstrap ## The long and the timed tests; needs an idle machine (ARGS=FILTER)
	@scripts/test --suite long,timed $(ARGS)

test-slice: bootstrap ### The slice of the long tests that CI runs for this commit (SLICE=1)
	@scripts/test --slice $(SLICE)

test-upgrade: bootstrap ## Build each released commit, and roll a loaded cluster from it to this build (COMMITS=aa60114)
	@$(CARGO) build --locked --workspace --bin histories
	@for commit in $(or $(COMMITS),$$(scripts/released --list)); do released=$$(scripts/released $$commit); \
		THERMOCLINE_RELEASED_PROGRAMS=$$released scripts/test --suite upgrade --no-capture \
		$$([ $$commit = aa60114 ] || echo --test rolling); done

test-redis: bootstrap ## Redis clients, job queues and locks, also under faults, and linearizability (needs Node.js, Maven, micromamba; ARGS=redis-py)
	@scripts/bootstrap --redis
	@scripts/build
	@scripts/redis-clients --lint
	@scripts/redis-clients $(ARGS)
	@scripts/test the_redis_port_stays_linearizable

# Shortcuts to one feature's tests in every suite. ARGS=FILTER narrows them.
cluster_tests = package(thermocline-cluster-tests) & test(/^($(1))::/)

test-faults: bootstrap ### Failovers, repairs, outages, overload, moves under load, bad disks and wrong clocks
	@scripts/test -E '$(call cluster_tests,failover|repairs|outages|overload|moves|last_copy|lost_state|sick_disk|damage|clocks|transfer::restore)' $(ARGS)

test-recovery: bootstrap ### Backups under faults, point-in-time restores and a lost quorum
	@scripts/test -E '$(call cluster_tests,recovery)' $(ARGS)

test-edge: bootstrap ### The edge, and its staleness bound under faults
	@scripts/test -E '$(call cluster_tests,edge) | (package(thermocline-redis) & test(/^proxy::/))' $(ARGS)

test-authority: bootstrap ### Validators under Byzantine faults, rebuilds and the archive
	@scripts/test -E 'package(thermocline-authority) | test(/authority|archive|validator|^demo::/)' $(ARGS)

balance: bootstrap ### Each rebalancing trigger on real nodes (BALANCE_QUIET_SECONDS=600)
	@BALANCE_QUIET_SECONDS=$${BALANCE_QUIET_SECONDS:-600} scripts/test -E '$(call cluster_tests,balance|local_fleet::(balance|effects))' $(ARGS)

test-slow-log: bootstrap ### The slow log, with a device, the Raft log and a peer delayed in turn
	@scripts/test -E '$(call cluster_tests,slow_log)' $(ARGS)

test-leases: bootstrap ### Linearizability with leader leases under faults and clock drift, and its failure if a lease never expires
	@SIMULATION_SEEDS=$${SIMULATION_SEEDS:-30} HISTORY_SECONDS=$${HISTORY_SECONDS:-150} scripts/test -E \
		'package(thermocline-simulation-tests) | test(/(^|::)leases?::|^a_cluster_stays_linearizable/)' $(ARGS)

test-valkey: bootstrap ### Compare Redis replies with Valkey's, and import from it (VALKEY_SEEDS=100)
	@VALKEY_SEEDS=$${VALKEY_SEEDS:-100} scripts/test -E '$(call cluster_tests,structures)' $(ARGS)

test-cutover: bootstrap ### Follow a Valkey under writes and faults, and export to another (CUTOVER_MIB=2048)
	@CUTOVER_MIB=$${CUTOVER_MIB:-2048} scripts/test -E '$(call cluster_tests,cutover)' $(ARGS)

test-sizes: bootstrap ### Large Redis collections, strings, bitmaps and pipelines, and field TTLs
	@scripts/test -E '$(call cluster_tests,sizes|field_ttls)' $(ARGS)

test-eviction: bootstrap ### A cluster as a cache: five times its capacity, moves and autoscaling
	@scripts/test -E '$(call cluster_tests,eviction)' $(ARGS)

test-prefixes: bootstrap ### Rules by prefix: pins under floods, moves and failovers, quotas, and rules that cannot be followed
	@scripts/test -E '$(call cluster_tests,prefixes)' $(ARGS)

test-chain: bootstrap ### The chain example under leader kills, with generated blocks or those of a file (FILE=blocks.csv.xz)
	@$(if $(FILE),CHAIN_FILE="$$(realpath -- "$(FILE)")" scripts/test --suite manual --no-capture,scripts/test) -E '$(call cluster_tests,chain)'

test-mobile: bootstrap ### Seeded scripts of mobile devices that go offline, are killed and conflict (MOBILE_SCRIPTS=10000)
	@MOBILE_SCRIPTS=$${MOBILE_SCRIPTS:-10000} scripts/test --lib -E 'package(thermocline-mobile)' $(ARGS)

test-kotlin: bootstrap ### Lint the Kotlin bindings, and test them on the JVM against a local cluster (needs Maven)
	@scripts/build
	@scripts/mobile-kotlin

##@ Static checks

check: bootstrap format features imports lint generated suites examples ## The static checks of CI: formatters, linters, imports, test suites and generated files

verify: check lint-minimal semver docs deny shell checker alerts dashboards heat-page ## Every static check; changes nothing, and fails on any finding
	@echo 'verify: no finding'

format: ### rustfmt, checking only
	@$(CARGO) fmt --all --check

features: ### The authority feature recompiles no crate but the node, and the benchmarks none
	@scripts/features

imports: ### Imports point down, without cycles
	@scripts/imports

suites: ### Every test is in exactly one suite
	@scripts/suites

lint: ### clippy; a warning fails
	@$(CARGO) clippy --workspace --all-targets --quiet -- -D warnings
	@$(CARGO) clippy --workspace --test core --test alone --quiet -- -D warnings

lint-minimal: ### clippy on the node without validators
	@$(CARGO) clippy --workspace --no-default-features --bin thermocline-node --quiet -- -D warnings

docs: ### rustdoc; fails on a warning, and on a test name in the docs that does not exist
	@RUSTDOCFLAGS='-D warnings' $(CARGO) doc --workspace --no-deps --document-private-items --quiet
	@for test in $$(grep -rohE --include='*.md' '`[a-z0-9]+(_[a-z0-9]+){5,}' docs | tr -d '`' | sort -u); do \
		grep -rqw --include='*.rs' "$$test" client node operator tests || { echo "docs name no test: $$test"; exit 1; }; done

deny: ### cargo-deny: licences, duplicates, sources; advisories where their database can be fetched
	@scripts/deny

semver: ### The library crates keep the public API of each released commit (COMMITS=aa60114)
	@scripts/semver $(COMMITS)

examples: ### ruff, mypy, gofmt and go vet on the examples and the Python package
	@scripts/grpc-examples --lint
	@scripts/mobile-python --lint

heat-page: ### Biome and tsc on the script of the heat map page (needs Node.js)
	@scripts/heat-page

generated: ### Check that generated files are up to date
	@scripts/build
	@$(TARGET)/debug/crdgen --check
	@$(TARGET)/debug/thermocline-operator --rights | diff -u charts/thermocline/files/rights.yaml -
	@scripts/chart-readme --check

shell: ### ShellCheck on the scripts
	@programs=$$(scripts/tools shellcheck) && "$$programs/shellcheck" $(SHELL_SCRIPTS) tests/fuzz/rustc-wrapper node/lua/patch/cc

checker: ### gofmt and go vet on the history checker
	@scripts/checker

alerts: ### Test the alert rules, and check that each has a runbook
	@scripts/alerts

dashboards: ### Validate the Grafana dashboards against Grafana's schema (needs Node.js)
	@scripts/dashboards

fix: bootstrap ## Format, apply clippy's suggestions, write the generated files again
	@$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	@$(CARGO) fmt --all
	@scripts/build
	@$(TARGET)/debug/crdgen
	@$(TARGET)/debug/thermocline-operator --rights >charts/thermocline/files/rights.yaml
	@scripts/chart-readme
	@THERMOCLINE_UPDATE_GENERATED=1 scripts/nextest run --locked --workspace --lib --test-threads 1 \
		-E 'test(/reference_is_up_to_date|outline_of_the_command_line/)'

##@ Soaks and test quality

test-all: test-long soak random mutation coverage leaks ## Hours: test-long, soak, random, mutation, coverage and leaks

soak: bootstrap ## The default and the long tests off Kubernetes, with the soaks and crash cycles at full length (ARGS=placement::)
	@CRASH_CYCLES=$${CRASH_CYCLES:-100} POWER_LOSS_CYCLES=$${POWER_LOSS_CYCLES:-104} POWER_LOSS_CASES=$${POWER_LOSS_CASES:-40} \
		HISTORY_SECONDS=$${HISTORY_SECONDS:-150} SIMULATION_FIXED_SEEDS=$${SIMULATION_FIXED_SEEDS:-10} \
		ENGINE_MODEL_RUNS=$${ENGINE_MODEL_RUNS:-3} MOBILE_SCRIPTS=$${MOBILE_SCRIPTS:-10000} \
		scripts/test -E 'not test(/::timed$$/)' $(ARGS)

random: ### The random tests with many more cases (RANDOM_FACTOR=20, ARGS=FILTER)
	@scripts/random $(ARGS)

fuzz: ## Fuzz the parsers with libFuzzer (SECONDS=60 for each target, TARGETS="record quantity", JOBS=2)
	@scripts/bootstrap
	@FUZZ_SECONDS=$(SECONDS) FUZZ_JOBS=$(JOBS) scripts/fuzz $(TARGETS)

mutation: ### Switch every guard of the engine off, one by one; fails where no test notices (ARGS="-g GUARD FILTER")
	@scripts/mutation $(ARGS)

coverage: ### Line coverage of node/engine; fails under 90 % (COVERAGE_MINIMUM=90, ARGS=FILTER)
	@scripts/coverage $(ARGS)

leaks: ### A short run of the engine under a leak checker (ARGS=FILTER)
	@scripts/leaks $(ARGS)

##@ Kubernetes

e2e: ## The tests on Kubernetes, on a cluster made on this host or the one that KUBECONFIG names (ARGS=backup::)
	@scripts/e2e $(ARGS)

e2e-full: ### As e2e, plus lost Kubernetes nodes, operator outages and the upgrade (over an hour; ARGS=upgrade:: E2E_SOAK_SECONDS=10)
	@scripts/e2e --full $(ARGS)

cluster-demo: ## Build the image, start a Kubernetes on this machine, and run the quick start on it (needs root)
	@scripts/cluster-demo

cluster-up: ## An empty Kubernetes on this machine, NODES=4 in three zones; says how to reach it
	@scripts/bootstrap --cluster
	@$(CARGO) build --locked --workspace --bin test-cluster
	@THERMOCLINE_CLUSTER_PROGRAMS=$$(scripts/cluster-programs) $(TARGET)/debug/test-cluster up --nodes $${NODES:-4}

cluster-down: ## Stop that cluster and remove its files
	@THERMOCLINE_CLUSTER_PROGRAMS=$$(scripts/cluster-programs) $(TARGET)/debug/test-cluster down

##@ Release

# Only the operator is built with its own features, so that thermoctl of `make run` is not compiled again.
programs: ### Build thermoctl, the operator, and the node with profile-guided optimisation (PGO=no builds sooner)
	@scripts/bootstrap
	@$(OPTIMIZED)
	@$(DEMO) --package thermocline-operator --bin thermocline-operator

package: programs ## Archive the programs and their licences in target/dist
	@scripts/package binaries "$$(scripts/version)" $(TARGET)/release $(TARGET)/dist

image: programs ## Build the container image in target/image.tar, without Docker
	@$(CARGO) build --locked --workspace --bin test-cluster
	@NOTICES=yes PROGRAMS=$(TARGET)/release scripts/image "thermocline/thermocline:$$(scripts/version)" $(TARGET)/image.tar

test-install: package ### Run the demo outside the checkout, from the archive and after cargo install --git
	@scripts/test-install archive "$(TARGET)/dist/thermocline-$$(scripts/version)-linux-$$(uname -m).tar.gz"
	@scripts/test-install cargo

##@ Benchmarks

bench: bootstrap ## The engine against plain RocksDB, in the release profile (ARGS="--rounds 3 all")
	@$(RELEASE)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches $(or $(ARGS),all)

bench-tiers: bootstrap ## Tiering against plain RocksDB on emulated devices, in the release profile (ARGS=--quick)
	@$(RELEASE)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches tiers $(ARGS)

bench-capacity: bootstrap ### A store with 20,000 table files, and index and filter bytes per record
	@scripts/test --suite manual --no-capture --test engine capacity::

bench-etcd: ### Writes to three nodes against three members of etcd, in the release profile (ARGS="--seconds 5")
	@scripts/bootstrap --etcd
	@$(OPTIMIZED)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches \
		--rounds 3 etcd $(ARGS)

bench-peers: ## Three nodes against Kvrocks, in the release profile (ARGS="--only tiers,fast,wide")
	@scripts/bootstrap
	@$(OPTIMIZED)
	@programs=$$(scripts/peer-programs) && $(TARGET)/release/thermocline-benches peers --programs "$$programs" $(ARGS)

bench-size: ## Import, backup, count, repair and restore of 10M and 100M records, in the release profile (ARGS="--records 20M")
	@scripts/bootstrap
	@$(OPTIMIZED)
	@$(TARGET)/release/thermocline-benches size $(ARGS)

bench-chain: ### The five loads of the chain example, in the release profile
	@scripts/bootstrap
	@$(OPTIMIZED)
	@$(TARGET)/release/thermocline-benches chain $(ARGS)

bench-edge: bootstrap ### Latency of a hot-key load from 100 ms away, with and without an edge, in the release profile
	@$(OPTIMIZED)
	@python3 -m venv $(TARGET)/redis-py
	@$(TARGET)/redis-py/bin/pip install --quiet --disable-pip-version-check -c tests/redis-clients/requirements.txt redis
	@PATH="$(abspath $(TARGET))/redis-py/bin:$$PATH" THERMOCLINE_PROGRAMS=$${THERMOCLINE_PROGRAMS:-$(abspath $(TARGET))/release} \
		scripts/test --suite manual --no-capture --test cluster edge::latency

bench-micro: bootstrap ### The engine's microbenchmarks, with an HTML report in target/criterion (ARGS=batch)
	@$(RELEASE)
	@CRITERION_HOME=$(TARGET)/criterion $(TARGET)/release/micro --bench $(ARGS)

stress: ## A checked load at half the top rate on both ports, with TTLs and a backup; fails on growth (HOURS=1, or 0.02)
	@$(OPTIMIZED)
	@$(TARGET)/release/thermocline-benches stress --hours $(or $(HOURS),1) $(ARGS)

bench-tuning: ### Sweeps of compression, caches, write buffers and background jobs, in the release profile (ARGS="cache --plots DIR")
	@scripts/bootstrap --data
	@$(RELEASE)
	@$(TARGET)/release/thermocline-benches tuning $(ARGS)

bench-promises: ### Availability during failovers, restarts and disk loss, in the release profile (ARGS="--kills 5")
	@$(OPTIMIZED)
	@$(TARGET)/release/thermocline-benches promises $(ARGS)

bench-consensus: ### CPU cost of consensus for a write and for an idle replica, in the release profile (ARGS="--shards 16")
	@$(RELEASE)
	@$(TARGET)/release/thermocline-benches consensus $(ARGS)

bench-authority: bootstrap ### Ordered operations per second and idle CPU of an Authority cell, in the release profile
	@$(OPTIMIZED)
	@THERMOCLINE_PROGRAMS=$(abspath $(TARGET))/release \
		scripts/test --suite manual --no-capture --test cluster ordered_operations
