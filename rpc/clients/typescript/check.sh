#!/bin/sh
# Checks the format and the types, and runs the tests against $PAIRDB_COORDINATOR. Run "npm ci" first.
set -eu
cd "$(dirname "$0")"
PATH="$PWD/node_modules/.bin:$PATH"

prettier --check --log-level warn src test README.md
rm -rf dist
tsc
node --test --test-concurrency=4 --test-timeout=60000 --test-reporter=spec dist/test/*.test.js
