.PHONY: demo check test test-console test-clients test-manual test-embedding setup verify verify-all release accept fix

# A C++ compiler that compiles RocksDB in less than half of the time.
unity = PATH="$(CURDIR)/scripts/unity:$$PATH"

install_python_client = python3 -m venv target/python && target/python/bin/pip install --quiet --editable clients/python

# Builds what is needed and plays the six scenes. No C++ is compiled.
demo:
	cargo run --example demo

# For every change: format, lints, the quick tests and a few seeds. No C++ is compiled.
check:
	@./scripts/setup.sh redis-server
	cargo fmt --all --check
	scripts/cargo.sh lean clippy --all-targets -- -D warnings
	scripts/run_tests.py --quick
	scripts/cargo.sh lean build --bin dynamokv-sim
	target/debug/dynamokv-sim --seeds 6

# Every test of every crate, those across processes too. Goes on after a failure, and lists all at the end.
test: setup
	@./scripts/setup.sh redis-server
	scripts/run_tests.py

# The scripts of the console, and its pages in a browser.
test-console:
	@./scripts/setup.sh chromium
	@./scripts/setup.sh redis-server
	@./scripts/setup.sh npm
	scripts/cargo.sh lean build --bin dynamokv
	cd crates/console && npm ci --no-audit --no-fund && npm run check && npm test

# The clients for Python, TypeScript and Rust against real nodes, and the packages of the first two.
test-clients:
	@./scripts/setup.sh npm
	@PATH="$$PATH:/usr/sbin" ./scripts/setup.sh nginx
	scripts/cargo.sh lean build --bin dynamokv --example conformance-driver
	$(install_python_client)
	cd clients/typescript && npm ci --no-audit --no-fund && npm run check && DYNAMOKV=../../target/debug/dynamokv npm test
	target/python/bin/python tests/clients/test_python.py target/debug/dynamokv
	target/python/bin/python tests/clients/test_python_failures.py
	target/python/bin/python tests/clients/test_reference.py
	target/python/bin/python tests/clients/conformance.py target/debug/dynamokv
	tests/clients/packages.py target/debug/dynamokv

# The code blocks of README.md, docs/start and docs/guides, or only those of PAGES.
test-manual:
	@for tool in curl ip jq nginx npm openssl redis-server; do PATH="$$PATH:/usr/sbin" ./scripts/setup.sh $$tool || exit; done
	@[ ! -e /etc/debian_version ] || ./scripts/setup.sh mmdebstrap
	$(install_python_client)
	cd clients/typescript && npm ci --no-audit --no-fund && npx tsc
	scripts/cargo.sh lean build --bin dynamokv --message-format json-render-diagnostics >target/lean.json
	target/python/bin/python tests/manual/test_runner.py
	target/python/bin/python tests/manual/run.py --build target/lean.json target/debug/dynamokv $(PAGES)

# The guide that test-manual leaves out. It builds its own program, so dynamokv need not be built.
test-embedding: export CARGO_TARGET_DIR ?= $(CURDIR)/target/embed
test-embedding: export CARGO_PROFILE_DEV_DEBUG = false
test-embedding:
	@./scripts/setup.sh ip
	cargo fetch --locked
	CARGO_NET_OFFLINE=true python3 tests/manual/run.py --patience 900 target/debug/dynamokv docs/guides/embedding.md

# What RocksDB's build needs, installed only where it is missing.
setup:
	@./scripts/setup.sh

# Everything that CI checks; changes nothing.
verify:
	.ci/run

# That, and what takes too long for each run of CI: soaks, containers, the release.
verify-all: verify
	$(unity) scripts/verify_long.sh

# The files of a release in target/dist, each tested. Publishes nothing.
release:
	$(unity) scripts/release.sh

# Lists what has become public since the last release, in tests/compatibility/unreleased.
accept: setup
	ACCEPT_ADDITIONS=1 scripts/cargo.sh lean test --test compatibility
	scripts/public_api.py accept

# Formats, and applies what clippy can mend by itself.
fix: setup
	cargo fmt --all
	$(unity) cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
