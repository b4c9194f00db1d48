name: Nightly

on:
  schedule:
    - cron: "17 3 * * *" # not on the hour, when GitHub is busiest and may drop scheduled runs
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # tests/releases takes the last release from the history, and skips those tests without it
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - uses: ./.github/actions/install-programs
      - run: make test-all

  # We use internals of psycopg, typer, and botocore, and users install versions that are newer than our lock files.
  newest-dependencies:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - uses: ./.github/actions/install-programs
      - run: make setup
      # The test tools keep their locked versions, so that a failure is one that users would have too.
      - run: .venv/bin/uv pip install --python .venv --upgrade --requirements pyproject.toml --extra cli --group app
      # A newer CDK or cdk-nag can fail an unchanged stack, so also check a new project and the example app.
      - run: >-
          make pytest TESTS="tests/unit tests/stores tests/docs/test_new_project.py
          tests/infrastructure/test_documents_stack.py::test_the_app_synthesizes_with_all_checks_on"
