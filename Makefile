.PHONY: demo check test test-sizes test-processes test-commands test-features test-simulator test-console
.PHONY: test-examples test-clients test-manual test-life test-embedding python-client client-drivers setup verify verify-all release accept fix

# The commit of 0.1.1.
last_release = bc6539c2

# No build may run beside tests that have deadlines.
.NOTPARALLEL:

# Builds what is needed and plays the six scenes. No C++ is compiled.
demo:
	cargo run --example demo

# For every change: format, lints and the first tier of tests. No C++ is compiled.
check:
	cargo fmt --all --check
	scripts/cargo.sh lean clippy --all-targets -- -D warnings
	cargo test

# Both tiers. Goes on to the next part after a failure.
test:
	@$(MAKE) --no-print-directory --keep-going test-sizes test-processes test-commands test-features test-simulator

# The first tier, and then at full size those of its tests that have chosen a size by `by_tier`.
sized_tests = $(CURDIR)/target/sized-tests
test-sizes:
	@scripts/setup.sh cargo-nextest
	@mkdir -p target && : >$(sized_tests)
	SIZED_TESTS=$(sized_tests) cargo test --no-fail-fast
	FULL_SIZE=1 cargo nextest run -- --exact $$(sort -u $(sized_tests))

test-processes test-features: export FULL_SIZE = 1

# The tests that `cargo test` ignores. They start examples as processes.
test-processes:
	@scripts/setup.sh cargo-nextest redis-server
	scripts/cargo.sh lean build --example carts --example lock
	cargo nextest run --run-ignored only

# The command line as a program, and the links of the manual.
command_tests = commands compatibility docs migration
test-commands:
	@scripts/setup.sh cargo-nextest redis-server
	scripts/cargo.sh lean build
	scripts/cargo.sh lean nextest $(command_tests:%=--test %)

# The Rust examples of the last release's user docs, against today's crates. Needs its commit.
test-examples:
	@scripts/setup.sh python3
	tests/compatibility/examples.py $(last_release)

# The tests that need a feature which `cargo test` lacks, such as RocksDB, or that have cases for one.
feature_tests = crash engine_store engines directories log_disk planted rocksdb
# The unit tests that have run in the first tier, and that no feature changes.
repeated_tests = kind(lib) & (package(dynamokv-node) | package(dynamokv-storage) & !test(/rocks|director(y|ies)|check/))
test-features:
	@scripts/setup.sh cargo-nextest
	scripts/cargo.sh full build
	scripts/cargo.sh full nextest --run-ignored all --lib $(feature_tests:%=--test %) -E 'not ($(repeated_tests))'
	scripts/cargo.sh full test --doc

# The tests of the simulator, and its planted bugs, in an optimised build.
test-simulator:
	@scripts/setup.sh cargo-nextest
	cargo nextest run --package dynamokv-sim --all-features --cargo-profile sim --test '*'

# The scripts of the console, and its pages in a browser.
test-console:
	@scripts/setup.sh chromium npm redis-server
	scripts/cargo.sh lean build --bin dynamokv
	cd crates/server/console && npm ci --no-audit --no-fund && npm run check && npm test

# The three clients and the checkout example against real nodes, and the packages of the clients.
test-clients: client-drivers
	@scripts/setup.sh nginx
	cd clients/typescript && npm run check && npm test
	target/python/bin/python tests/clients/test_python.py target/debug/dynamokv
	target/python/bin/python tests/clients/test_python_failures.py
	target/python/bin/python tests/clients/test_python_requests.py
	target/python/bin/python tests/clients/test_python_interruptions.py target/debug/dynamokv
	target/python/bin/python tests/clients/test_reference.py
	target/python/bin/python tests/clients/conformance.py target/debug/dynamokv
	target/python/bin/python examples/checkout/test_checkout.py target/debug/dynamokv
	tests/clients/packages.py target/debug/dynamokv

# The code blocks of README.md, docs/start, docs/guides and the API reference, or only those of PAGES.
test-manual: python-client
	@scripts/setup.sh curl ip jq nginx npm openssl redis-server
	@[ ! -e /etc/debian_version ] || scripts/setup.sh mmdebstrap
	cd clients/typescript && npm ci --no-audit --no-fund && npx tsc
	scripts/cargo.sh lean build --bin dynamokv --example playground --message-format json-render-diagnostics >target/lean.json
	target/python/bin/python tests/manual/test_runner.py
	target/python/bin/python tests/manual/run.py --build target/lean.json target/debug/dynamokv $(PAGES)

# The production cluster under load, from its upgrade until it shrinks.
old_release = target/release-$(last_release)
test-life:
	@scripts/setup.sh ip mmdebstrap
	scripts/cargo.sh lean build --bin dynamokv
	mkdir -p $(old_release)
	git archive $(last_release) | tar -x -C $(old_release)
	[ -n "$(OLD_PROGRAM)" ] || (cd $(old_release) && cargo build --locked --target-dir target -p dynamokv-cli --no-default-features)
	cp $(or $(OLD_PROGRAM),$(old_release)/target/debug/dynamokv) $(old_release)/dynamokv
	python3 tests/manual/run.py --old-release $(old_release) target/debug/dynamokv docs/guides/production.md

# The guide that test-manual leaves out. It builds its own program, so dynamokv need not be built.
test-embedding: export CARGO_TARGET_DIR ?= $(CURDIR)/target/embed
test-embedding: export CARGO_PROFILE_DEV_DEBUG = false
test-embedding:
	@scripts/setup.sh ip
	cargo fetch --locked
	CARGO_NET_OFFLINE=true python3 tests/manual/run.py --patience 900 target/debug/dynamokv docs/guides/embedding.md

python-client:
	@scripts/setup.sh python3
	python3 -m venv target/python
	target/python/bin/pip install --quiet --editable clients/python

# The program, and the drivers through which tests use the three clients.
client-drivers: python-client
	@scripts/setup.sh npm
	cd clients/typescript && npm ci --no-audit --no-fund && npx tsc
	scripts/cargo.sh lean build --bin dynamokv --example conformance-driver

# Installs what RocksDB's build needs, where it is missing. Uses sudo.
setup:
	@scripts/setup.sh

# Everything that CI checks. Names missing programs instead of installing them.
verify:
	CI=$(CI) .ci/run

# That, and what takes too long for each run of CI: soaks, containers, the release.
verify-all:
	CI=$(CI) .ci/run --all

# The files of a release in target/dist, each tested. Publishes nothing.
release:
	scripts/release.sh

# Rewrites the golden files in tests/compatibility, and adds what is broken to its breaks.txt. Fails
# until each break names its entry in the changelog.
accept:
	tests/compatibility/examples.py --accept $(last_release)
	ACCEPT=1 scripts/cargo.sh lean test --test compatibility -- --skip changelog
	scripts/cargo.sh lean test --test compatibility

# Formats, and applies what clippy can mend by itself.
fix:
	cargo fmt --all
	scripts/cargo.sh lean clippy --all-targets --fix --allow-dirty --allow-staged
