# Thermocline: everything a person or a pipeline runs. `make help` lists it.
#
# `test` and `verify` share the dev profile (dependencies and the engine are optimised in it). `run`, the benches and `image`
# use the release profile. RocksDB is compiled once for each profile.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

TARGET := $(or $(CARGO_TARGET_DIR),target)
SHELL_SCRIPTS := $(filter-out %.md,$(wildcard scripts/*)) .ci/run
CARGO := cargo
# All programs that the benches start, whichever bench it is: with others cargo would compile nearly everything again.
RELEASE := $(CARGO) build --locked --release --package thermocline-benches --package thermoctl --package thermocline-node

.PHONY: help bootstrap run test verify format lint docs deny generated shell fix test-long random mutation coverage \
	leaks balance bench bench-tiers bench-etcd bench-promises bench-consensus checker e2e e2e-full cluster-up cluster-down image alerts

help: ## List the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 17

bootstrap: ## Install the packages that build and tests miss (Debian, Ubuntu), or say which
	@scripts/bootstrap --tests

run: ## Build optimised, start a local cluster, import real data, watch it tier (about 6 minutes after the build)
	@scripts/bootstrap --data
	@$(RELEASE) --bin thermoctl --bin thermocline-node
	@$(TARGET)/release/thermoctl demo $(ARGS)

test: bootstrap ## All tests, doctests included
	@scripts/test

verify: bootstrap format lint docs deny generated shell checker alerts ## The gate: changes nothing, fails on any finding
	@echo 'verify: no finding'

format: ## rustfmt, checking only
	@$(CARGO) fmt --all --check

lint: ## clippy; a warning fails
	@$(CARGO) clippy --workspace --all-targets --quiet -- -D warnings

docs: ## rustdoc; a warning fails, and so does a test that the docs name and nobody has
	@RUSTDOCFLAGS='-D warnings' $(CARGO) doc --workspace --no-deps --document-private-items --quiet
	@for test in $$(grep -ohE '`[a-z0-9]+(_[a-z0-9]+){5,}' docs/*.md | tr -d '`' | sort -u); do \
		grep -rqw --include='*.rs' "$$test" client node operator tests || { echo "docs name no test: $$test"; exit 1; }; done

deny: ## cargo-deny: licences, duplicates, sources; advisories where their database can be fetched
	@scripts/deny

generated: ## Generated files are what their sources say
	@scripts/build
	@$(TARGET)/debug/crdgen --check
	@$(TARGET)/debug/thermocline-operator --rights | diff -u charts/thermocline/files/rights.yaml -
	@scripts/chart-readme --check

shell: ## The shell scripts parse
	@for script in $(SHELL_SCRIPTS); do \
		if head -n 1 $$script | grep -q bash; then bash -n $$script; else sh -n $$script; fi; done
	@if command -v shellcheck >/dev/null; then shellcheck $(SHELL_SCRIPTS); fi

checker: ## The checker of histories, in Go: formatted, vetted, its dependency vendored as pinned
	@scripts/checker

alerts: ## The alerts speak when they should, and each has a runbook
	@scripts/alerts

fix: bootstrap ## Format, apply clippy's suggestions, write the generated files again
	@$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	@$(CARGO) fmt --all
	@scripts/build
	@$(TARGET)/debug/crdgen
	@$(TARGET)/debug/thermocline-operator --rights >charts/thermocline/files/rights.yaml
	@scripts/chart-readme

test-long: bootstrap random mutation coverage leaks balance ## Hours: random runs, mutation of the guards, coverage, leaks, balance

random: ## The random tests with many more cases (RANDOM_FACTOR=N, default 20)
	@scripts/random

balance: ## A fleet relieves full and overloaded nodes, and moves nothing under a steady load (BALANCE_QUIET_SECONDS=600)
	@scripts/build
	@BALANCE_QUIET_SECONDS=$${BALANCE_QUIET_SECONDS:-600} $(CARGO) test --locked --workspace --test thermoctl -- \
		--ignored --nocapture --test-threads 1 local_fleet::balance local_fleet::effects

mutation: ## Switch every guard of the engine off, one by one; fails where no test notices
	@scripts/mutation

coverage: ## Line coverage of node/engine; fails under 90 %
	@scripts/coverage

leaks: ## A short run of the engine under a leak checker
	@scripts/leaks

e2e: ## What needs a Kubernetes: one of this machine, made for it, or the one that KUBECONFIG names
	@scripts/e2e

e2e-full: ## As e2e, and volumes, monitoring, machines and operators that are lost (more than an hour)
	@scripts/e2e --full

cluster-up: ## A real Kubernetes on this machine, NODES=4 in three zones; says how to reach it
	@scripts/bootstrap --cluster
	@$(CARGO) build --locked --workspace --bin test-cluster
	@THERMOCLINE_CLUSTER_PROGRAMS=$$(scripts/cluster-programs) $(TARGET)/debug/test-cluster up --nodes $${NODES:-4}

cluster-down: ## End it, and remove all it wrote
	@THERMOCLINE_CLUSTER_PROGRAMS=$$(scripts/cluster-programs) $(TARGET)/debug/test-cluster down

image: ## Our programs as a container image in target/image.tar, without Docker; in the release profile
	@scripts/bootstrap
	@$(CARGO) build --locked --release --package thermocline-node --package thermocline-operator --package thermoctl
	@$(CARGO) build --locked --workspace --bin test-cluster
	@PROGRAMS=$(TARGET)/release scripts/image thermocline/thermocline:0.1.0 $(TARGET)/image.tar

bench: bootstrap ## The engine against plain RocksDB, in the release profile (ARGS="--rounds 3 all")
	@$(RELEASE)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches $(or $(ARGS),all)

bench-tiers: bootstrap ## Tiering against plain RocksDB on emulated devices, in the release profile (ARGS=--quick)
	@$(RELEASE)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches tiers $(ARGS)

bench-etcd: ## Writes to three nodes against three members of etcd, in the release profile (ARGS="--seconds 5")
	@scripts/bootstrap --etcd
	@$(RELEASE)
	@GLIBC_TUNABLES=$${GLIBC_TUNABLES-glibc.malloc.hugetlb=1} $(TARGET)/release/thermocline-benches \
		--rounds 3 etcd $(ARGS)

bench-promises: ## What replication promises: gaps, restarts, lost disks, in the release profile (ARGS="--kills 5")
	@$(RELEASE)
	@$(TARGET)/release/thermocline-benches promises $(ARGS)

bench-consensus: ## What consensus costs a write, and a replica that is idle, in the release profile (ARGS="--shards 16")
	@$(RELEASE)
	@$(TARGET)/release/thermocline-benches consensus $(ARGS)
