.PHONY: demo test test-console setup verify verify-all accept fix

# A C++ compiler that compiles RocksDB in less than half of the time.
unity = PATH="$(CURDIR)/scripts/unity:$$PATH"

# Builds what is needed and plays the five scenes. No C++ is compiled.
demo:
	cargo run --example demo

# Every test of every crate, those across processes too. Goes on after a failure, and lists all at the end.
test: setup
	@./scripts/setup.sh redis-server
	$(unity) scripts/run_tests.py

# The scripts of the console, and its pages in a browser. The example is there for cargo to take the features of the tests.
test-console:
	@./scripts/setup.sh chromium
	@./scripts/setup.sh npm
	cargo build --workspace --no-default-features --bin dynamokv --example node
	cd crates/console && npm ci --no-audit --no-fund && npm run check && npm test

# What RocksDB's build needs, installed only where it is missing.
setup:
	@./scripts/setup.sh

# Everything that CI checks; changes nothing.
verify:
	.ci/run

# That, and what takes too long for each run of CI: soaks, containers, the release.
verify-all: verify
	$(unity) scripts/verify_long.sh

# Lists what has become public since the last release, in tests/compatibility/unreleased.
accept: setup
	ACCEPT_ADDITIONS=1 cargo test --workspace --no-default-features --test compatibility
	scripts/public_api.py accept

# Formats, and applies what clippy can mend by itself.
fix: setup
	cargo fmt --all
	$(unity) cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
