# Checks the machine's tools, and installs what the Makefile's targets need. The Makefile includes this file.

UV_VERSION := $(shell sed -n 's/^uv==\([0-9.]*\).*/\1/p' requirements-dev.txt)
NPM_BROWSER := .build/browser
TYPESCRIPT := .build/typescript
TYPESCRIPT_EXAMPLE := docs/examples/typescript

# Use uv if it's available, and otherwise pip. Versions and hashes are pinned, so try uv's cache before the network.
define install
if [ -x $(BIN)/uv ]; then \
  $(BIN)/uv pip install --quiet --offline --python $(1)/bin/python $(2) 2>/dev/null || \
  $(BIN)/uv pip install --quiet --python $(1)/bin/python $(2); \
else $(1)/bin/python -m pip install --quiet $(2); fi
endef

# pip can't install from its cache while offline, so keep a copy of uv for the next checkout.
UV_KEPT := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/claim-check-sqs/uv-$(UV_VERSION)
define get_uv
if [ -x $(UV_KEPT) ]; then cp $(UV_KEPT) $(BIN)/uv; \
elif $(BIN)/python -m pip install --quiet --require-hashes -r <(sed -n '/^uv==/,/[^\]$$/p' requirements-dev.txt); then mkdir -p $(dir $(UV_KEPT)) && cp $(BIN)/uv $(UV_KEPT); \
else echo "uv could not be installed, so pip is used instead, which is slower." >&2; fi
endef

# A broken program prints its error instead of a version.
version_of = $$(if command -v $(1) >/dev/null; then $(1) --version 2>&1 || true; else echo not installed; fi)

is_supported = $(1) -c 'import sys; sys.exit("%d.%d" % sys.version_info[:2] != "$(PYTHON_VERSION)")' 2>/dev/null

.PHONY: check-python
check-python:
	@[ ! -e $(VENV)/.created ] || $(call is_supported,$(BIN)/python) || { \
	  echo "Python $(PYTHON_VERSION) is needed; '$(BIN)/python' is $(call version_of,$(BIN)/python). Delete $(VENV), and run make again." >&2; exit 1; }
	@$(call is_supported,$(PYTHON)) || { \
	  echo "Python $(PYTHON_VERSION) is needed; '$(PYTHON)' is $(call version_of,$(PYTHON))." >&2; \
	  echo "Install it (e.g. from python.org, or 'brew install python@$(PYTHON_VERSION)' with Homebrew), and name it: make PYTHON=python$(PYTHON_VERSION) setup" >&2; exit 1; }

.PHONY: check-tools
check-tools: check-python
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	  echo "'$(PYTHON)' cannot create virtual environments. Install its venv module (e.g. 'apt-get install python3-venv')." >&2; exit 1; }
	@node -e 'process.exit(Number(process.versions.node.split(".")[0]) < 26 ? 1 : 0)' 2>/dev/null || { \
	  echo "Node.js 26 or newer is needed; 'node' is $(call version_of,node)." >&2; \
	  echo "Install Node.js with npm (e.g. from nodejs.org, or 'brew install node' with Homebrew)." >&2; exit 1; }
	@command -v npm >/dev/null || { echo "npm is needed. Install it with Node.js (e.g. 'apt-get install npm', or 'brew install node' with Homebrew)." >&2; exit 1; }

$(VENV)/.created: | check-tools
	@echo "Creating $(VENV)"
	@$(PYTHON) -m venv --clear $(VENV)
	@$(get_uv)
	@touch $@

# The lock is complete. Without --no-deps, the installer would reject the override that scripts/lock.mk makes.
$(VENV)/.installed: requirements-dev.txt $(VENV)/.created
	@echo "Installing the tools and libraries"
	@$(call install,$(VENV),--no-deps --require-hashes -r requirements-dev.txt)
	@touch $@

$(VENV)/.package: pyproject.toml $(VENV)/.installed
	@$(call install,$(VENV),--no-deps --no-build-isolation --editable .)
	@$(BIN)/python -c 'import claim_check_cdk'  # compiles aws_cdk once, instead of in each test process
	@touch $@

# A test builds this target too, so it must never recreate the environment that the test is running in.
$(VENV_DOCS)/.installed: docs/site/requirements.txt | $(if $(wildcard $(BIN)/python),,$(VENV)/.created)
	@echo "Installing the documentation site's generator"
	@$(PYTHON) -m venv --clear $$([ ! -x $(BIN)/uv ] || echo --without-pip) $(VENV_DOCS)
	@$(call install,$(VENV_DOCS),--require-hashes -r docs/site/requirements.txt)
	@touch $@

$(DOCS_TOOLS)/.installed: docs/site/package.json docs/site/package-lock.json .npmrc | check-tools
	@echo "Installing the documentation site's diagram library"
	@mkdir -p $(DOCS_TOOLS) && cp $^ $(DOCS_TOOLS)
	@cd $(DOCS_TOOLS) && npm ci --omit=dev --prefer-offline --ignore-scripts --loglevel=error
	@touch $@

# The tests build this only on a machine without Chromium or Chrome.
$(NPM_BROWSER)/.installed: docs/site/package.json docs/site/package-lock.json .npmrc | check-tools
	@echo "Installing a third party's build of Chromium from npm"
	@mkdir -p $(NPM_BROWSER) && cp $^ $(NPM_BROWSER)
	@cd $(NPM_BROWSER) && npm ci --prefer-offline --ignore-scripts --loglevel=error
	@touch $@

$(TYPESCRIPT)/.installed: $(TYPESCRIPT_EXAMPLE)/package.json $(TYPESCRIPT_EXAMPLE)/package-lock.json .npmrc | check-tools
	@echo "Installing TypeScript and the AWS SDK for JavaScript"
	@mkdir -p $(TYPESCRIPT) && cp $^ $(TYPESCRIPT)
	@cd $(TYPESCRIPT) && npm ci --prefer-offline --ignore-scripts --loglevel=error
	@touch $@

# Only tests/integration/interop needs it.
$(TYPESCRIPT)/.compiled: $(wildcard $(TYPESCRIPT_EXAMPLE)/*.ts) $(TYPESCRIPT_EXAMPLE)/tsconfig.json $(TYPESCRIPT)/.installed
	@cp $(filter-out %/.installed,$^) $(TYPESCRIPT)
	@cd $(TYPESCRIPT) && node_modules/.bin/tsc --strict
	@touch $@

node_modules/.installed: package.json package-lock.json .npmrc | check-tools
	@echo "Installing the CDK CLI"
	@npm ci --prefer-offline --ignore-scripts --loglevel=error
	@touch $@
