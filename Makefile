# CONTRIBUTING.md says when to run which target. Only `make fix` changes source files.

.PHONY: test verify soak release-check check fix nextest build-tests build-programs test-docs test-postgres test-ops \
	verify-ops verify-build verify-rest verify-lints format lint doc book packages deny \
	bench bench-http bench-postgres bench-partitions bench-ledger bench-isolation bench-regions bench-disk bench-replace bench-workflows bench-import bench-archive bench-peers

TARGET := $(or $(CARGO_TARGET_DIR),target)

# Missing subcommands of cargo are installed here, so that nothing outside of the checkout changes.
TOOLS := $(abspath $(TARGET))/tools
export PATH := $(PATH):$(TOOLS)/bin

# All crates, and the examples that need families on disk, PostgreSQL, workflows or the simulation of services.
EVERYTHING := --workspace --features examples/disk,examples/postgres,examples/simulation,examples/workflows

# A build of everything is faster without the data for incremental builds.
WHOLE_BUILD := CARGO_INCREMENTAL=0
# Huge pages save rustc many page faults.
HUGE_PAGES := MALLOC_CONF=thp:always,metadata_thp:always
# With the profile of the tests, `make packages` reuses their macros and build scripts.
LIKE_TESTS := CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false
BUILD_TESTS := $(WHOLE_BUILD) $(HUGE_PAGES) RUSTC_WRAPPER="$(CURDIR)/.ci/rustc-for-tests" cargo
RUN_TESTS := $(WHOLE_BUILD) EXAMPLES_ARE_BUILT=1 cargo nextest run $(EVERYTHING) --status-level slow

# The first tier: tests of every protocol and feature. `make test ARGS=raft` chooses some by name.
test: nextest build-tests
	$(RUN_TESTS) $(ARGS)

# The second tier, for which `.ci/run` installs the tools.
verify: format verify-ops test verify-rest

# The third tier. `make soak ARGS=--help` lists its options.
soak: nextest build-tests
	$(WHOLE_BUILD) EVERYTHING="$(EVERYTHING)" .ci/soak --first-seed "$(or $(FIRST_SEED),0)" $(ARGS)

# All tiers with fresh seeds, and the checks against the previous release. It has the options of the soak.
release-check: nextest build-tests
	$(WHOLE_BUILD) EVERYTHING="$(EVERYTHING)" .ci/soak --release $(if $(FIRST_SEED),--first-seed "$(FIRST_SEED)") $(ARGS)

# The quick tests for use during a change: the core's unit tests and golden scripts.
# They compute little, so they are built without optimization.
check: nextest
	cargo nextest run --cargo-profile dev -p consensus-core --lib --test it -E 'kind(lib) | test(scripts::)'

fix:
	cargo clippy $(EVERYTHING) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all
	.ci/prettier --write

nextest:
	@.ci/install-cargo-tool nextest "$(TOOLS)"

# `cargo test` builds an example that has tests only as a test. Those in `ops` also run the programs.
build-tests:
	$(BUILD_TESTS) test $(EVERYTHING) --no-run $(BUILD_ARGS)
	$(MAKE) build-programs

# The integration tests are included because they keep all cores busy while the libraries are built.
build-programs:
	$(BUILD_TESTS) build $(EVERYTHING) --profile test --bins --examples --test '*'

# The unit tests of the actors take minutes to build, on one core. The tests in `ops` use the others.
verify-ops: build-programs book
	$(MAKE) --jobs=2 --old-file=build-programs --old-file=book test-ops verify-build

# Without MAKEFLAGS, cargo uses all cores instead of this make's two jobs.
verify-build:
	MAKEFLAGS= $(MAKE) build-tests

# The tests with PostgreSQL mostly wait, so the lints run beside them. Those lock cargo's directory,
# so the tests skip the check that their programs are built.
verify-rest: test-docs
	$(MAKE) --jobs=2 --old-file=build-tests test-postgres verify-lints

verify-lints:
	MAKEFLAGS= $(MAKE) deny lint
	MAKEFLAGS= $(WHOLE_BUILD) $(HUGE_PAGES) $(LIKE_TESTS) $(MAKE) packages

# nextest does not run the examples in doc comments.
test-docs: build-tests
	$(BUILD_TESTS) test $(EVERYTHING) --doc

test-postgres: nextest build-tests
	$(RUN_TESTS) --profile postgres $(ARGS)

# TLS, backups, alerts, browsers, runbooks, and the manual's commands and site.
test-ops: build-programs book
	ops/tests/run $(ARGS)

format:
	cargo fmt --all --check

# Clippy checks all crates, tests and examples while they are built (`.ci/rustc-for-tests`). Cargo repeats
# its warnings here, and any of them fails. `make packages` runs clippy with the features that users get.
lint: build-tests
	.ci/lint-scripts
	.ci/check-imports
	.ci/check-mutants
	! $(BUILD_TESTS) test $(EVERYTHING) --no-run --quiet 2>&1 | grep .

doc:
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --features consensus-actors/postgres,consensus-actors/simulation,consensus-actors/schedules

# Builds the manual as a site in `target/book`, and checks its links. Needs Python 3.11 and Git.
book:
	@.ci/install-book-tools "$(TOOLS)/book"
	PATH="$(TOOLS)/book/bin:$$PATH" .ci/build-book "$(TARGET)"

# Lints the counter and the packaged crates in a project outside of this repository.
packages:
	ops/tests/packages

# Advisories need a database from the internet, so a failure of that check is only reported.
deny:
	@.ci/install-cargo-tool deny "$(TOOLS)"
	cargo deny check bans licenses sources
	cargo deny check advisories || echo "the advisory check failed, or could not fetch its database: see above"

# Runs all benchmarks. The machine should be idle.
bench:
	cargo run --release -p examples --example bench

# Compares calls over HTTP with etcd's. Needs wrk, h2load and etcd.
bench-http:
	cargo build --release -p examples --example kv --example bare_http --example booking
	comparison/http $(TARGET)/release/examples --data $(TARGET)
	comparison/http $(TARGET)/release/examples --data $(TARGET) --watch

# Compares transactions over HTTP with PostgreSQL's. Needs wrk and PostgreSQL.
bench-postgres:
	cargo build --release -p examples --example bank --example cashbook
	comparison/postgres $(TARGET)/release/examples --data $(TARGET)

# Measures procedures: orders and transfers beside PostgreSQL, transfers from Rust, and overload. Needs wrk and PostgreSQL.
bench-partitions:
	cargo build --release -p examples --features disk --example wholesale --example bank --example cashbook --example bench
	comparison/wholesale $(TARGET)/release/examples --data $(TARGET) $(ARGS)
	comparison/postgres $(TARGET)/release/examples --data $(TARGET) --workloads procedure
	$(TARGET)/release/examples/bench --mode ledger,ledger-lists,ledger-overload,overload --data $(TARGET)/bench

# Measures logs, totals, moments and the feed beside PostgreSQL. Needs wrk and PostgreSQL.
bench-ledger:
	cargo build --release -p examples --features disk --example ledger --example cashbook --example records
	comparison/ledger $(TARGET)/release/examples --data $(TARGET) $(ARGS)
	rm -rf $(TARGET)/records
	$(TARGET)/release/examples/records init --data $(TARGET)/records
	$(TARGET)/release/examples/records serve --id 1 --cluster records --peers 1=127.0.0.1:4791 \
		--data $(TARGET)/records --storage-memory 64MiB --log warn

# Measures serializable branches on a hot row. Needs PostgreSQL.
bench-isolation:
	cargo build --release -p examples --features postgres --example fixture
	comparison/isolation $(TARGET)/release/examples --data $(TARGET)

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

# Compares workflows with Restate's, and measures sleeping runs, many children and many schedules. Needs wrk and Node.js 26.
bench-workflows:
	cargo build --release -p examples --features disk,workflows --example runs
	npm install --prefix $(TARGET)/restate @restatedev/restate-server@1.8.1 @restatedev/restate-sdk@1.18.4
	comparison/workflows $(TARGET)/release/examples --data $(TARGET) --restate $(TARGET)/restate $(ARGS)
	comparison/workflow_peaks $(TARGET)/release/examples --data $(TARGET)

# Compares an import with the same calls from Rust. Needs GNU time.
bench-import:
	cargo build --release -p examples --example pages
	comparison/import $(TARGET)/release/examples --data $(TARGET) $(ARGS)

# Measures continuous backups. Needs wrk and GNU time.
bench-archive:
	cargo build --release -p examples --features disk --example pages
	cargo build --release -p consensus-actors --features archive --bin consensus
	comparison/archive $(TARGET)/release/examples $(TARGET)/release/consensus --data $(TARGET)

# Compares this framework with other libraries. It takes about half an hour on an idle machine.
# For a shorter run: `make bench-peers ARGS="--modes mem --clients 64 --rounds 3"`.
bench-peers: bench-http bench-postgres
	cargo build --release -p examples --example bench
	cargo run --release --manifest-path comparison/Cargo.toml -- run \
		--ours $(TARGET)/release/examples/bench --data $(TARGET) $(ARGS)
