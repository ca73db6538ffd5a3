#!/bin/sh
# Runs the linter, the type check and the tests, with the tools on the PATH. Arguments go to pytest.
# The tests run $PAIRDB_COORDINATOR, or else the coordinator on the PATH.
set -eu
cd "$(dirname "$0")"
recipes=../../../ops/docs/recipes/python # pyproject.toml names it for mypy and pytest.
ruff check . "$recipes"
ruff format --check . "$recipes"
mypy --strict &
types=$!
status=0
PYTHONPATH="$PWD/src" PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 pytest -q -p pytest_pairdb "$@" || status=$?
wait "$types"
exit "$status"
