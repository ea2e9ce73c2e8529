# CONTRIBUTING.md says when to run which target. Only `make fix` changes source files.

.PHONY: check verify fix build-tests test test-docs test-ops soak sample-tests format deny \
	verify-build verify-packages verify-ops verify-ops-half verify-simulations verify-lints lint doc packages bench bench-http bench-postgres bench-regions bench-disk bench-replace bench-peers

TARGET := $(or $(CARGO_TARGET_DIR),target)

# All crates, and the examples that need families on disk, PostgreSQL or the simulation of services.
EVERYTHING := --workspace --features examples/disk,examples/postgres,examples/simulation

# The quick tests for use during a change: the core's unit tests and golden scripts.
# They compute little, so they are built without optimization.
check:
	cargo nextest run --cargo-profile dev -p consensus-core --lib --test it -E 'kind(lib) | test(scripts::)'

# What CI runs. The tests in `ops` mostly wait, so the work that only computes runs beside them.
verify:
	$(MAKE) format deny
	$(MAKE) --jobs=4 verify-build verify-packages
	$(MAKE) test test-docs
	$(MAKE) --jobs=4 verify-ops verify-ops-half verify-simulations verify-lints

verify-build:
	$(MAKE) --jobs=1 build-tests

# These checks use only one core. With a directory of their own, they can run beside the build.
verify-packages:
	CARGO_TARGET_DIR=$(TARGET)/lints $(MAKE) --jobs=1 doc packages

# Two halves of about equal time run beside each other, each in a network of its own.
OPS_TESTS := $(basename $(notdir $(wildcard ops/tests/test_*.py)))
OPS_HALF := test_backup test_clients test_directory test_operators test_protocols test_sharding

verify-ops:
	ops/tests/run $(filter-out $(OPS_HALF),$(OPS_TESTS))

verify-ops-half:
	ops/tests/run $(OPS_HALF)

verify-simulations:
	nice $(MAKE) --jobs=1 sample-tests
	nice .ci/soak $(TARGET)/debug/consensus $(SAMPLE)

verify-lints:
	CARGO_TARGET_DIR=$(TARGET)/lints nice $(MAKE) --jobs=1 lint

fix:
	cargo clippy $(EVERYTHING) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all
	.ci/prettier --write

# `cargo test` builds an example that has tests only as a test. Those in `ops` also run these two.
build-tests:
	cargo test $(EVERYTHING) --no-run
	cargo build $(EVERYTHING) --profile test --example kv --example auction

test:
	EXAMPLES_ARE_BUILT=1 cargo nextest run $(EVERYTHING) --status-level slow

# nextest does not run the examples in doc comments.
test-docs:
	cargo test $(EVERYTHING) --doc

# TLS, backups, alerts, runbooks, and operator actions in random order.
test-ops: build-tests
	ops/tests/run

# The long searches: of the simulator, of whole nodes, and for known bugs.
soak: build-tests
	.ci/soak $(TARGET)/debug/consensus
	cargo nextest run $(EVERYTHING) --profile soak
	EFFECT_SEEDS=10000 cargo nextest run $(EVERYTHING) effects::random
	KILL_SECONDS=600 ops/tests/run test_effects
	ROW_SEEDS=100 cargo nextest run $(EVERYTHING) rows::
	DIRECTORY_SEEDS=10000 cargo nextest run $(EVERYTHING) directory::
	REGION_SEEDS=0..10000 cargo test $(EVERYTHING) --test regions
	cargo test $(EVERYTHING) --test scripted long_search
	LONG_SEARCHES=1 cargo test --release -p consensus-core --test exhaustive --test exhaustive_paxos --test atomic_commit
	NODE_SEEDS=0..5000 cargo test --release -p consensus-actors --lib -- whole_nodes scenarios::
	CONSENSUS_SEEDS=1000 cargo test --release -p examples --features simulation --example auction money_is_constant
	SEEDS=0..200 ops/tests/run test_operators

# CI runs a sample of `soak`. The hash of the commit chooses which.
SAMPLE = $$((0x$$(git rev-parse --short=7 HEAD || echo 0)))

sample-tests:
	PAUSED_SEED=$$(($(SAMPLE) % 2)) cargo nextest run $(EVERYTHING) --profile soak \
		--partition slice:$$(($(SAMPLE) / 2 % 10 + 1))/10

format:
	cargo fmt --all --check

# First with the features that users get, then with all features and the tests.
lint:
	.ci/lint-scripts
	.ci/check-imports
	cargo clippy --workspace -- -D warnings
	cargo clippy $(EVERYTHING) --all-targets -- -D warnings

doc:
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --features consensus-actors/postgres,consensus-actors/simulation

# Compiles the counter against the packaged crates, as a user's project would.
packages:
	ops/tests/packages

# Advisories need a database from the internet, so a failure of that check is only reported.
deny:
	cargo deny check bans licenses sources
	cargo deny check advisories || echo "the advisory check failed, or could not fetch its database: see above"

# Runs all benchmarks. The machine should be idle.
bench:
	cargo run --release -p examples --example bench

# Compares calls over HTTP with etcd's. Needs wrk, and etcd on the PATH.
bench-http:
	cargo build --release -p examples --example kv --example bare_http --example booking
	comparison/http $(TARGET)/release/examples --data $(TARGET)
	comparison/http $(TARGET)/release/examples --data $(TARGET) --watch

# Compares transactions over HTTP with PostgreSQL's. Needs wrk and PostgreSQL.
bench-postgres:
	cargo build --release -p examples --example bank
	comparison/postgres $(TARGET)/release/examples --data $(TARGET)

# Measures sharded families. Needs wrk.
bench-regions:
	cargo run --release -p consensus-core --example placement
	cargo build --release -p examples --example pages
	comparison/regions $(TARGET)/release/examples --data $(TARGET)

# Measures a family on disk. Needs wrk, PostgreSQL and about 50 GB of disk space.
# For a shorter run: `make bench-disk ARGS="--states 1000000 --only cached start"`.
bench-disk:
	cargo build --release -p examples --features disk --example pages
	comparison/disk $(TARGET)/release/examples --data $(TARGET) $(ARGS)

# Measures how long calls pause while a dead node is replaced. Needs wrk.
bench-replace:
	cargo build --release -p examples --features epaxos --example pages
	comparison/replace $(TARGET)/release/examples --data $(TARGET)

# Compares this framework with other libraries. It takes about half an hour on an idle machine.
# For a shorter run: `make bench-peers ARGS="--modes mem --clients 64 --rounds 3"`.
bench-peers: bench-http bench-postgres
	cargo build --release -p examples --example bench
	cargo run --release --manifest-path comparison/Cargo.toml -- run \
		--ours $(TARGET)/release/examples/bench --data $(TARGET) $(ARGS)
