# Everything one does here. `make help` lists it.
.DEFAULT_GOAL := help
.PHONY: help setup build package image demo test openapi clients console brokers pooler speed matrix chaos ha soak schemathesis lint deny sbom doc

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Install Postgres, Redis, Prometheus and a C compiler if they are missing (apt, as root)
	@sh infra/setup.sh

build: setup ## Build the release executable: target/release/dedup
	cargo build --release -p dedup

package: build ## Make the Debian package of the release executable: target/package
	sh infra/debian/build.sh

image: ## Build the image around target/debug/dedup, and run what Compose runs of it (root; installs buildah, podman, mmdebstrap)
	cargo build -p dedup
	sh tests/packaging/image.sh

# A profile of its own: built in half the time, and fast enough to look at.
demo: setup ## Run three regions with live traffic on this machine; options by ARGS="--seconds 0"
	cargo run --profile demo -p dedup -- demo $(ARGS)

# The black-box tests run target/debug/dedup, which `cargo test` alone would not bring up to date.
test: setup ## Run all tests, on real Postgres and Redis servers
	cargo build -p dedup -p dedup-chaos
	sh tests/openapi/run.sh
	sh tests/clients/run.sh
	sh tests/console/run.sh
	sh tests/brokers/run.sh
	sh tests/packaging/package.sh
	sh tests/packaging/compose.sh
	sh tests/packaging/charts.sh
	cargo test --workspace

openapi: ## Whether tools accept the OpenAPI document (openapi-spec-validator, redocly)
	cargo build -p dedup
	sh tests/openapi/run.sh

clients: setup ## Test the clients for Python and Java, and generated ones, against a demo (installs a JDK if there is none)
	cargo build -p dedup
	sh tests/clients/run.sh

console: setup ## Use the console in a real browser (installs Chromium); ARGS=pictures draws those of the documents
	cargo build -p dedup
	sh tests/console/run.sh $(ARGS)

brokers: setup ## Kill consumers on RabbitMQ, NATS and a Kafka broker (installs them) 1,000 times each, and count what they did; ARGS="100"
	cargo build -p dedup -p dedup-chaos
	sh tests/brokers/run.sh all $(ARGS)

pooler: setup ## Callers in SQL behind PgBouncer, by session and by transaction, and which settings their drivers need; ARGS="drivers"
	cargo build -p dedup
	sh tests/pooler/run.sh $(ARGS)

speed: build ## Messages a second that consumers of RabbitMQ and a Kafka broker handle with and without the service (installs them)
	DEDUP_BIN=target/release/dedup sh tests/brokers/run.sh speed $(ARGS)

matrix: setup ## The tests of stores, SQL, cold tier and failovers on Postgres 15 to 18 (conda-forge's for the newer ones); ARGS="18"
	sh tests/suite/matrix.sh $(ARGS)

chaos: setup ## Break everything once, a few seconds each, and judge what callers were told
	cargo build -p dedup -p dedup-chaos
	target/debug/dedup-chaos --seconds 4

ha: ## A switchover and a failover of Patroni under load, by all nodes and through HAProxy (installs Patroni, etcd and HAProxy); ARGS="--seconds 300"
	@sh infra/setup.sh ha
	cargo build -p dedup -p dedup-chaos
	target/debug/dedup-chaos patroni $(or $(ARGS),--seconds 25)

soak: setup ## The long tests: a simulated year against an oracle, kills of the janitor, generated requests, faults; ARGS="--minutes 60 --seed 1"
	cargo build -p dedup -p dedup-chaos
	target/debug/dedup-chaos $(or $(ARGS),--minutes 60)
	DEDUP_FUZZ_REQUESTS=50000 DEDUP_SERIES_KEYS=1000000 cargo test -p dedup-tests --test suite -- --nocapture fuzz:: no_caller_makes_series
	DEDUP_FUZZ_CONFIGS=300000 cargo test -p dedup-runtime --test fuzz
	DEDUP_DAYS=365 DEDUP_KEYS_A_DAY=20000 DEDUP_KILLS=300 cargo test -p dedup-tests --test suite -- --nocapture cold::month cold::faults::p3

schemathesis: ## Thousands of requests made up from the OpenAPI document (installs Schemathesis into target/)
	sh tests/openapi/schemathesis.sh

lint: ## Check formatting and lints; warnings are errors
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets -- -D warnings

sbom: ## List what the executable is made of, as CycloneDX: target/dedup.cdx.json
	python3 infra/sbom.py >target/dedup.cdx.json

deny: ## Check licences, and which crate may depend on what (cargo-deny; conda-forge's if there is none)
	sh tests/lint/deny.sh

doc: ## Build the documentation of all crates: target/doc
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps
