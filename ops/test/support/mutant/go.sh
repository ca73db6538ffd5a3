#!/bin/sh
# Runs the go command on the product with testdata/planted.patch applied, and leaves the checkout as it is.
# Usage, from the root of the repository: ops/test/support/mutant/go.sh test|vet ARGUMENTS...
set -eu
root=$PWD
patch=$root/testdata/planted.patch
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
files=$(sed -n 's|^+++ b/||p' "$patch")
tar cf - $files | tar xf - -C "$copy"
if ! (cd "$copy" && git init -q && git apply "$patch"); then
	echo "testdata/planted.patch no longer applies; ops/docs/testing.md says how to update it" >&2
	exit 1
fi

# The patch leaves out the import of package mutant, because import blocks change often.
replace=
for file in $files; do
	sed 's|^package [a-z]*$|&; import "github.com/pairdb/coordinator/ops/test/support/mutant"|' "$copy/$file" >"$copy/$file.planted"
	replace="$replace${replace:+,}\"$root/$file\": \"$copy/$file.planted\""
done
echo "{\"Replace\": {$replace}}" >"$copy/overlay.json"

command=$1
shift
"${GO:-go}" "$command" -tags mutant -overlay "$copy/overlay.json" "$@"
