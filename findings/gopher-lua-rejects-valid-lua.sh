#!/usr/bin/env bash
# The parser of gopher-lua 1.1.2 rejects five kinds of valid Lua 5.1.
#
# They are a form feed or a vertical tab as white space, a short comment that begins with --[=, a hexadecimal
# number with an exponent, and goto as a name, which only Lua 5.2 reserves. Redis runs all of them.
# Each prints "rejected"; the first program is a control.
#
# Needs Go and the network.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"strings"

	"github.com/yuin/gopher-lua/parse"
)

func main() {
	for _, source := range []string{"return 1", "return\f1", "return\v1", "return 1 --[= note", "return 0x1p4", "local goto = 1"} {
		verdict := "accepted"
		if _, err := parse.Parse(strings.NewReader(source), "example"); err != nil {
			verdict = "rejected"
		}
		fmt.Printf("%q %s\n", source, verdict)
	}
}
GO
go mod init example >/dev/null 2>&1
go get github.com/yuin/gopher-lua@v1.1.2 >/dev/null 2>&1
got=$(go run .)
want='"return 1" accepted
"return\f1" rejected
"return\v1" rejected
"return 1 --[= note" rejected
"return 0x1p4" rejected
"local goto = 1" rejected'
echo "$got"
[ "$got" = "$want" ] || { echo "want: $want"; exit 1; }
