# Run `make help` to list the main targets, and `make suites` to list the test suites.
.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help run demo setup build package dist manual references sbom lint test suites test-all
.PHONY: lint-quick deny test-slow test-dist
.PHONY: setup-run setup-dist packaged debug debug-workspace

RUN_SUITES := sh tests/support/run.sh
# The executable that goes into packages. Set DEDUP_BIN to supply one instead of building it.
PACKAGED := $(or $(DEDUP_BIN),target/packaged/dedup)
# Benchmarks need a real disk, and fault tests keep the history of a failed run there.
RUN_ON_DISK := env TMPDIR=$(or $(TMPDIR),/tmp) $(RUN_SUITES)
suites_in = $(shell sh tests/support/groups.sh $(1))
# The prerequisites of the suites in ARGS, and the word `disk` if one needs it. The runner reports an unknown suite.
ifneq ($(filter suites,$(MAKECMDGOALS)),)
SUITES_NEED := $(shell . tests/support/suites.sh && print_needs $(ARGS) 2>/dev/null)
endif

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-11s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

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

references: setup ## Regenerate the pages in docs/reference
	@env WRITE_REFERENCES=1 $(RUN_SUITES) rust -- references::

lint: lint-quick ## Check formatting, and lint all code, examples and workflows
	@$(RUN_SUITES) clippy

test: setup ## Run the unit and black-box tests on real Postgres and Redis; ARGS="windows::"
	@$(RUN_SUITES) rust -- $(ARGS)

suites: $(filter-out disk,$(SUITES_NEED)) ## List the test suites, or run some; ARGS="NAME... -- SUITE_ARGS"
ifeq ($(strip $(ARGS)),)
	@sh tests/support/groups.sh
else
	@$(if $(filter disk,$(SUITES_NEED)),$(RUN_ON_DISK),$(RUN_SUITES)) $(ARGS)
endif

test-all: debug-workspace tools-all ## Run every lint and test (hours); repeat it to resume
	@sh tests/support/test-all.sh

# The remaining targets are not in the help. CI, releases and the targets above use them.

# Writes CycloneDX bills of materials to target/dedup.cdx.json and dedup-java.cdx.json.
sbom: setup-dist
	@mkdir -p target
	python3 infra/sbom.py >target/dedup.cdx.json
	mvn --batch-mode --quiet --file infra/release/pom.xml org.cyclonedx:cyclonedx-maven-plugin:2.9.3:makeAggregateBom

# Builds a release, installs each file and deduplicates a key with it.
test-dist: tools-packaging dist
	@env DEDUP_DIST=target/dist $(RUN_SUITES) dist kubernetes

# Runs the lints except Clippy.
lint-quick: tools-lint
	@$(RUN_SUITES) --jobs 2 $(call suites_in,quick-lints)

# Checks licences and dependency rules, without building anything first.
deny:
	@$(RUN_SUITES) deny

# Runs the tests that CI runs after `make test`.
test-slow: debug-workspace tools-slow
	@status=0; \
	$(RUN_SUITES) $(filter-out rust,$(call suites_in,server)) || status=1; \
	$(RUN_SUITES) --jobs 3 $(call suites_in,ci-concurrent) || status=1; \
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
