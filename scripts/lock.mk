# The recipe of `make lock`. The Makefile includes this file.

COMPILE = $(BIN)/uv pip compile --quiet --universal --python-version $(PYTHON_VERSION) --no-emit-index-url --no-emit-find-links --no-header --no-annotate

EMBEDDED_AWS := ops/claim_check_ops/local

# A new project pins only these. A full lock would have no wheels for the next Python.
PROJECT_PINS := '^(aws-cdk-lib|cdk-nag)=='
PROJECT_REQUIREMENTS := ops/claim_check_ops/project/requirements.txt

# package.json has exact versions, so `npm update` alone would upgrade only the indirect dependencies.
NPM_LOCK := --package-lock-only --ignore-scripts --loglevel=error --omit-lockfile-registry-resolved
NPM_LATEST := const p = require("./package.json"); Object.keys({...p.dependencies, ...p.devDependencies}).map(name => name + "@latest").join(" ")
UPGRADE_NPM := npm install --save-exact $(NPM_LOCK) $$(node -p '$(NPM_LATEST)') && npm update $(NPM_LOCK)

# Celery, which only one test uses, pins an old python-dateutil. The tests need the release that users get with boto3.
LIKE_USERS := --override <(echo python-dateutil)

# Resolve the largest set first, because a development tool may rule out the newest version of a shared package.
# Functions don't get certifi: the constructs' URLs state an sslmode, and its pin could clash with a handler's.
.PHONY: lock-files
lock-files: setup
	@test -x $(BIN)/uv || { echo "make lock needs uv, which could not be installed into $(VENV)." >&2; exit 1; }
	@$(COMPILE) --upgrade --generate-hashes $(LIKE_USERS) pyproject.toml --all-extras --group app --output-file requirements-dev.txt
	@$(COMPILE) --upgrade --constraint requirements-dev.txt pyproject.toml --extra cli --extra test --group app --output-file requirements.txt
	@$(COMPILE) --upgrade --generate-hashes $(EMBEDDED_AWS)/requirements.in --output-file $(EMBEDDED_AWS)/requirements.lock
	@$(COMPILE) --upgrade --generate-hashes --no-deps $(EMBEDDED_AWS)/requirements-postgres.in --output-file $(EMBEDDED_AWS)/requirements-postgres.lock
	@$(COMPILE) --upgrade --generate-hashes benchmarks/requirements.in --output-file benchmarks/requirements.txt
	@$(COMPILE) --upgrade --generate-hashes docs/site/requirements.in --output-file docs/site/requirements.txt
	@cd lambda_src/claim_check && $(CURDIR)/$(COMPILE) --upgrade --generate-hashes requirements.in --output-file requirements.lock
	@$(COMPILE) --upgrade --generate-hashes --constraint requirements-dev.txt docs/examples/documents/requirements.in --output-file docs/examples/documents/requirements.lock
	@echo 'pypdf[crypto]' | $(COMPILE) --upgrade --generate-hashes --constraint requirements-dev.txt - --output-file lambda_src/claim_check_examples/requirements.lock
	@cd lambda_src/claim_check && $(CURDIR)/$(COMPILE) --upgrade --generate-hashes --constraint requirements.lock $(CURDIR)/pyproject.toml --extra postgres --no-emit-package certifi --output-file requirements-postgres.lock
	@printf '%s\n' '# Pinned versions for `cdk synth`, `pytest tests/infrastructure`, and the `claim-check` CLI. Written by `make lock`.' \
	  '# pip rejects hashes together with an editable install, so they are only in requirements-dev.txt.' '-e .' \
	  | cat - requirements.txt > requirements.txt.new && mv requirements.txt.new requirements.txt
	@{ grep -E $(PROJECT_PINS) requirements.txt && grep -vE $(PROJECT_PINS) $(PROJECT_REQUIREMENTS); } > requirements.txt.new \
	  && mv requirements.txt.new $(PROJECT_REQUIREMENTS)
	@date -u +%Y-%m-%dT%H:%M:%SZ > tests/support/locked_at.txt
	@for folder in . docs/site $(TYPESCRIPT_EXAMPLE); do (cd $$folder && $(UPGRADE_NPM)) || exit 1; done
	@$(MAKE) setup
	@echo "Packages that aren't at their latest release, usually because another package limits them:"
	@$(BIN)/uv pip list --quiet --outdated --exclude pip

