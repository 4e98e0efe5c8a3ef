# Run `make help` to list the targets.
.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help run demo setup build package dist sbom test test-dist test-jvm test-slow test-all lint lint-quick deny doc
.PHONY: model operator openapi clients differential console brokers pooler speed jvm-speed python-speed matrix chaos ha soak schemathesis image
.PHONY: manual references test-manual typescript go recipes typescript-speed
.PHONY: setup-run setup-dist packaged test-exclusive test-concurrent test-extended suites debug debug-workspace

RUN_SUITES := sh tests/support/run.sh
# The executable that goes into packages. Set DEDUP_BIN to supply one instead of building it.
PACKAGED := $(or $(DEDUP_BIN),target/packaged/dedup)
# Benchmarks need a real disk, and fault tests keep the history of a failed run there.
RUN_ON_DISK := env TMPDIR=$(or $(TMPDIR),/tmp) $(RUN_SUITES)
suites_in = $(shell sh tests/support/groups.sh $(1))

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# setpriv stops the service if make itself is killed.
run: debug ## Start three persistent regions on ports 8080 to 8082; ARGS="--data-dir DIR"
	exec setpriv --pdeathsig KILL target/debug/dedup start --regions eu,us,ap $(ARGS)

demo: setup debug ## Run three temporary regions with sample traffic; ARGS="--seconds 0"
	@mkdir -p target/demo && ln -sf ../debug/dedup target/demo/dedup
	exec target/debug/dedup demo $(ARGS)

setup: ## Install the Debian packages that the tests and the demo need
	@sh infra/setup.sh

build: setup-run ## Build target/release/dedup
	cargo build --locked --release -p dedup

package: packaged ## Build the Debian package in target/package
	sh infra/debian/build.sh "$(PACKAGED)"

dist: setup-dist packaged ## Build all release files, with checksums, in target/dist
	rm -rf target/dist
	sh infra/release/dist.sh "$(PACKAGED)" target/dist

manual: setup-dist ## Build the manual, with search and API references, in target/manual
	rm -rf target/manual
	sh infra/manual/build.sh target/manual

references: setup ## Regenerate the manual's references for the CLI, settings, metrics, error codes and alerts
	@env WRITE_REFERENCES=1 $(RUN_SUITES) rust -- references::

sbom: setup-dist ## Write CycloneDX bills of materials to target/dedup.cdx.json and dedup-java.cdx.json
	@mkdir -p target
	python3 infra/sbom.py >target/dedup.cdx.json
	mvn --batch-mode --quiet --file infra/release/pom.xml org.cyclonedx:cyclonedx-maven-plugin:2.9.3:makeAggregateBom

test: setup ## Run the unit and black-box tests on real Postgres and Redis; ARGS="windows::"
	@$(RUN_SUITES) rust -- $(ARGS)

test-dist: tools-packaging dist ## Build a release, install each file and deduplicate a key with it
	@env DEDUP_DIST=target/dist $(RUN_SUITES) dist kubernetes

test-manual: tools-console tools-dist ## Check the manual's links and open it in Chromium; ARGS=screenshots saves its pages
	@$(RUN_SUITES) manual -- $(ARGS)

test-jvm: tools-jvm debug ## Test the Spring Boot starter and the Kafka relay on real brokers; ARGS="shop --kills 200"
	@$(RUN_SUITES) jvm -- $(ARGS)

test-slow: test-exclusive test-concurrent ## Run the rest of CI's tests: the slow Rust tests, the model, the clients and the browser

test-all: ## Run every lint and test, including the matrices, recipes, packages and faults (hours)
	@$(MAKE) --keep-going lint deny test test-slow test-extended

suites: setup debug-workspace ## Run suites by name; ARGS="relay recipes"
	@$(if $(filter $(call suites_in,faults),$(ARGS)),$(RUN_ON_DISK),$(RUN_SUITES)) $(ARGS)

lint: lint-quick ## Check formatting and lint the Rust, Java, shell and Python code, the examples and the workflows
	@$(RUN_SUITES) clippy

lint-quick: tools-lint ## Run all of these lints except Clippy
	@$(RUN_SUITES) --jobs 2 $(call suites_in,quick-lints)

deny: ## Check licences and dependency rules with cargo-deny
	@$(RUN_SUITES) deny

doc: ## Build the crate documentation in target/doc
	@$(RUN_SUITES) doc

model: setup debug ## Compare random operations with a reference model; ARGS="--seed 7 --operations 200000"
	@$(RUN_SUITES) model -- $(ARGS)

operator: setup debug ## Restore, reshard and import in random order; ARGS="--seed 7 --seconds 3600"
	@$(RUN_SUITES) operator -- $(ARGS)

openapi: tools-openapi debug ## Validate the OpenAPI document
	@$(RUN_SUITES) openapi

clients: tools-clients debug-workspace ## Test the Java and Python clients, and run the conformance suite on all clients
	@$(RUN_SUITES) --jobs 2 java-client python-client conformance generated-clients

typescript: setup debug ## Lint and test the TypeScript client
	@$(RUN_SUITES) typescript -- $(ARGS)

go: setup debug ## Lint and test the Go client
	@$(RUN_SUITES) go -- $(ARGS)

recipes: tools-recipes debug ## Crash the BullMQ, SQS, kafkajs and franz-go examples; ARGS="--kills 100"
	@$(RUN_SUITES) recipes -- $(ARGS)

differential: tools-clients tools-jvm debug ## Compare every Spring and Python set-up with and without dedup
	@$(RUN_SUITES) differential-pairs spring-pairs

console: tools-console debug ## Test the console in Chromium; ARGS=pictures regenerates the screenshots
	@$(RUN_SUITES) console -- $(ARGS)

brokers: tools-brokers debug-workspace ## Crash consumers 1,000 times on each of three brokers; ARGS=100
	@$(RUN_SUITES) brokers-full -- $(ARGS)

pooler: tools-pooler debug-workspace ## Test SQL callers and drivers behind PgBouncer; ARGS=drivers
	@$(RUN_SUITES) pooler -- $(ARGS)

speed: tools-brokers build ## Measure consumer throughput with and without the service
	@env DEDUP_BIN=target/release/dedup $(RUN_ON_DISK) brokers-speed -- $(ARGS)

jvm-speed: tools-jvm build ## Measure the starter's batch listener and the Kafka relay
	@env DEDUP_BIN=target/release/dedup $(RUN_ON_DISK) jvm -- $(or $(ARGS),speed)

python-speed: build ## Compare the Python client's throughput with AWS Lambda Powertools
	@env DEDUP_BIN=target/release/dedup $(RUN_ON_DISK) python-speed -- $(ARGS)

typescript-speed: build ## Compare the TypeScript client's throughput with AWS Lambda Powertools
	@env DEDUP_BIN=target/release/dedup $(RUN_ON_DISK) typescript-speed -- $(ARGS)

matrix: debug-workspace ## Run the storage and failover tests on Postgres 15 to 18; ARGS=18
	@$(RUN_SUITES) matrix -- $(ARGS)

chaos: debug-workspace ## Inject each fault once and check the recorded history
	@$(RUN_ON_DISK) faults

ha: debug-workspace ## Test Patroni switchover and failover under load; ARGS="--seconds 300"
	@sh infra/setup.sh ha
	@$(RUN_ON_DISK) ha -- $(ARGS)

soak: debug-workspace ## Run faults, fuzzing and a simulated year (hours); ARGS="--minutes 60 --seed 1"
	@$(RUN_ON_DISK) soak -- $(ARGS)

schemathesis: tools-openapi debug ## Fuzz the REST API from its OpenAPI document
	@$(RUN_SUITES) schemathesis

image: debug ## Build the container image and run it with Podman (needs root)
	@$(RUN_SUITES) image

test-exclusive: debug-workspace tools-console
	@$(RUN_SUITES) $(call suites_in,ci-exclusive)

test-concurrent: debug-workspace tools-slow
	@$(RUN_SUITES) --jobs 3 $(call suites_in,ci-concurrent)

test-extended: debug-workspace tools-all
	@status=0; \
	sh tests/support/with-brokers.sh $(RUN_SUITES) --jobs 3 $(call suites_in,extended-concurrent) || status=1; \
	$(RUN_SUITES) $(call suites_in,extended-exclusive) || status=1; \
	$(RUN_ON_DISK) $(call suites_in,faults) || status=1; \
	exit $$status

setup-run:
	@sh infra/setup.sh run

setup-dist:
	@sh infra/setup.sh dist

packaged:
ifndef DEDUP_BIN
	@sh infra/setup.sh compiler
	cargo build --locked --profile packaged -p dedup
endif

# Suites have no terminal, so install their packages first, where sudo can ask for a password.
# If that fails, the suites report each missing tool.
tools-%:
	@sh infra/setup.sh $* || true

# Do not add -p to a debug build: it changes the feature set and recompiles dependencies.
debug: setup-run
	cargo build --locked --bin dedup

debug-workspace: setup
	cargo build --locked --workspace
