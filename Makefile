# CONTRIBUTING.md says when to run which target. Only `make fix` changes source files.

.PHONY: check verify fix build-tests test test-docs test-ops soak soak-share format lint doc deny packages \
	verify-foreground verify-last verify-background bench bench-peers

TARGET := $(or $(CARGO_TARGET_DIR),target)

# All crates, and the examples that need PostgreSQL.
EVERYTHING := --workspace --features examples/postgres

# Lints have a target directory of their own, because cargo runs only one build in each.
LINT_CARGO := CARGO_TARGET_DIR=$(TARGET)/lints nice -n 19 cargo

# The quick tests for use during a change: the core's unit tests and golden scripts.
check:
	cargo nextest run -p consensus-core --lib --test it -E 'kind(lib) | test(scripts::)'

# What CI runs. The tests leave the cores idle at times. The lints use that time, at a low priority.
verify:
	$(MAKE) --jobs=2 verify-foreground verify-background

verify-foreground: build-tests
	$(MAKE) --jobs=1 test
	$(MAKE) --jobs=2 test-ops verify-last

verify-last:
	$(MAKE) --jobs=1 test-docs soak-share

verify-background:
	$(MAKE) --jobs=1 format deny lint doc packages

fix:
	cargo clippy $(EVERYTHING) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

build-tests:
	cargo test $(EVERYTHING) --no-run

test:
	EXAMPLES_ARE_BUILT=1 cargo nextest run $(EVERYTHING) --status-level slow

# nextest does not run the examples in doc comments.
test-docs:
	cargo test $(EVERYTHING) --doc

# TLS, backups, alerts and runbooks.
test-ops: build-tests
	ops/tests/run

# The long searches: of the simulator, of whole nodes under a paused clock, and for known bugs.
# `make soak SHARE=2/12` runs the second of twelve parts.
SHARE := 1/1
soak: build-tests
	nice .ci/soak $(TARGET)/debug/consensus $(SHARE)
	nice cargo nextest run $(EVERYTHING) --profile soak --partition count:$(SHARE) --no-tests pass

# One twelfth of `soak`. The hash of the commit chooses which.
soak-share:
	$(MAKE) soak SHARE=$$((0x$$(git rev-parse --short=7 HEAD || echo 0) % 12 + 1))/12

format:
	cargo fmt --all --check

# First with the features that users get, then with all features and the tests.
lint:
	.ci/lint-scripts
	$(LINT_CARGO) clippy --workspace -- -D warnings
	$(LINT_CARGO) clippy $(EVERYTHING) --all-targets -- -D warnings

doc:
	RUSTDOCFLAGS="-D warnings" $(LINT_CARGO) doc --workspace --no-deps --features consensus-actors/postgres

# Compiles the counter against the packaged crates, as a user's project would.
packages:
	CARGO_TARGET_DIR=$(TARGET)/lints nice -n 19 ops/tests/packages

# Advisories need a database from the internet, so a failure of that check is only reported.
deny:
	cargo deny check bans licenses sources
	cargo deny check advisories || echo "the advisory check failed, or could not fetch its database: see above"

# Runs all benchmarks. The machine should be idle.
bench:
	cargo run --profile measured -p examples --example bench

# Compares this framework with other libraries. It takes about 15 minutes on an idle machine.
# For a shorter run: `make bench-peers ARGS="--modes mem --clients 64 --rounds 3"`.
bench-peers:
	cargo build --profile measured -p examples --example bench
	cargo run --release --manifest-path comparison/Cargo.toml -- run \
		--ours $(TARGET)/measured/examples/bench --data $(TARGET) $(ARGS)
