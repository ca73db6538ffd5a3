#!/bin/sh
# Checks the format and the types, and runs the tests against $PAIRDB_COORDINATOR. Run "npm ci" first.
set -eu
cd "$(dirname "$0")"

rm -rf dist test/readme
trap 'rm -rf test/readme' EXIT
mkdir test/readme
awk '/^```$/ { file = "" } file { print > file } /^```ts$/ { file = "test/readme/" ++n ".ts" }' README.md

# These processes are too short to gain from Node's optimizing compilers.
node="node --no-opt --liftoff-only"
$node node_modules/.bin/prettier --check --log-level warn src test README.md
$node node_modules/.bin/tsc

# All tests share one process and one cluster.
(cd dist && printf 'import "./%s";\n' test/*.test.js >all.js)
$node --test --test-timeout=120000 --test-reporter=spec dist/all.js
