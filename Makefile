# All targets work as root on a fresh Debian or Ubuntu with Rust. `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

CARGO ?= cargo
PREFIX ?= /usr/local
UNIT_DIR ?= /etc/systemd/system
DEMO := deploy/demo/demo.sh

.PHONY: help root setup build release demo demo-shell demo-down lab-vms lab-shell test check docs fix bench soak interop mutants fuzz deb dist install uninstall

# Optimizing one of the large crates takes up to 3.7 GB of memory, and cargo would do several at once.
release deb dist: export CARGO_BUILD_JOBS ?= $(shell awk '/^MemTotal:/ { print ($$2 < 7e6 ? 1 : $$2 < 14e6 ? 2 : "default") }' /proc/meminfo 2>/dev/null || echo default)

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Install the missing tools of the build and the demo with apt
	@deploy/setup.sh

setup-%:
	@deploy/setup.sh $*

# With the workspace and a test selected, cargo gives the libraries the features that they have in `make test`.
build: ## Build the binary, target/debug/weft
	$(CARGO) build --workspace --bin weft --test program

release: ## Build the release binary, target/release/weft
	$(CARGO) build --release -p weft --features jemalloc

demo: setup build ## Start a cluster of three hosts in network namespaces
	@$(DEMO) up

demo-shell: ## Open a shell on a host of the demo (HOST=n1)
	@$(DEMO) shell $(or $(HOST),n1)

demo-down: ## Remove the demo
	@$(DEMO) down

lab-vms: root setup-vms build ## Start a cluster of virtual machines (VMS=3)
	@deploy/lab-vms.sh

lab-shell: root setup-vms build ## The same, then open a shell on the first machine
	@deploy/lab-vms.sh shell

test: root setup-test ## Run the tests (as root; T=FILTER for some of them)
	$(CARGO) nextest run --workspace $(T) </dev/null

soak: root setup-soak ## Run the long tests (PART=NAME for one part, PART=list for the names, T=FILTER for single tests)
ifdef T
	@deploy/setup.sh deb
	WEFT_SOAK=1 $(CARGO) nextest run --workspace --profile soak --cargo-profile soak --features weft/jemalloc --run-ignored all $(T) </dev/null
else
	@deploy/soak.sh $(PART)
endif

root:
	@[ "$$(id -u)" = 0 ] || { echo "error: tests and labs create network namespaces and need root" >&2; exit 1; }

interop: setup-soak ## Test with docker-py, Traefik, Podman, Nomad, libvirt and a real Swarm (needs micromamba)
	@deploy/interop.sh

check: ## Check scripts (shellcheck, ruff, mypy), licences, formatting, lints and the architecture
	@deploy/lint.sh
	@deploy/deny.sh licenses bans sources
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets -- -D warnings
	$(CARGO) test -q --workspace --test architecture

docs: ## Generate the references of commands and methods, check the links, and build the manual in target/book/html
	RECORD=1 $(CARGO) test -q --workspace --bin weft reference_of_commands
	RECORD=1 $(CARGO) test -q --workspace --test methods
	$(CARGO) test -q --workspace --test docs
	@command -v mdbook >/dev/null || $(CARGO) install --quiet --locked --debug mdbook@0.5.4
	@deploy/book.py

fix: ## Format, and apply suggestions of the linter
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

mutants: setup-build ## Check that the simulation finds planted bugs (needs Python 3.11)
	@tests/mutants/run.py

fuzz: setup-build ## Fuzz all parsers (FUZZ_SECONDS=60 each, TARGET=name for one)
	@deploy/fuzz.sh

bench: setup-bench ## Run the benchmarks and update docs/reference/benchmarks.md
	@deploy/bench.sh

deb: setup-deb ## Build the Debian package, target/debian/weft_*.deb (DEBIAN=11: for that release and later)
	options=$$([ -z "$(DEBIAN)" ] || deploy/libc.sh "$(DEBIAN)"); \
	$(CARGO) rustc --release -p weft --features jemalloc --bin weft -- $$options
	@deploy/deb.sh target/release/weft $(if $(DEBIAN),--variant debian-$(DEBIAN))

dist: setup-deb ## Build static programs, packages and checksums in target/dist (ARCH=x86_64, aarch64 or macos for one)
	@deploy/dist.sh $(ARCH)

install: ## Install the release binary, the systemd unit, manual pages and completions
	@# The PATH of sudo may lack cargo. Then install what `make release` has built.
	@if command -v $(CARGO) >/dev/null; then $(MAKE) --no-print-directory release; \
	elif [ ! -x target/release/weft ]; then echo "error: nothing to install" >&2; echo "hint: make release" >&2; exit 1; fi
	deploy/stage.sh target/release/weft "$(DESTDIR)" $(PREFIX)
	install -d "$(DESTDIR)$(UNIT_DIR)"
	sed 's|/usr/bin/weft|$(PREFIX)/bin/weft|' deploy/weft.service >"$(DESTDIR)$(UNIT_DIR)/weft.service"
	@[ -n "$(DESTDIR)" ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload
	@echo "start it with: systemctl enable --now weft"

uninstall: ## Undo install; asks before it removes settings and state (PURGE=1: yes, PURGE=0: no)
	@DESTDIR="$(DESTDIR)" UNIT_DIR="$(UNIT_DIR)" PURGE="$(PURGE)" deploy/uninstall.sh $(PREFIX)
