#!/usr/bin/env bash
# github.com/cockroachdb/apd/v3 v3.2.3: the plain notation of a zero with a positive exponent has leading zeros.
# The exact sum of 1e2 and -1e2 is 0E+2, and the format 'f' appends the exponent's zeros to the digit 0. JSON does not
# allow that text, so a program that adds two valid JSON numbers, and stores the sum in plain notation, can write an
# invalid document. Adding a plain 0 first gives the sum the exponent 0.
#
# Output seen:
#   1e2 + -1e2 = 000, valid JSON: false
#   0 + 1e2 + -1e2 = 0, valid JSON: true
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"strings"

	"github.com/cockroachdb/apd/v3"
)

func show(numbers ...string) {
	var sum *apd.Decimal
	for _, text := range numbers {
		number, _, err := apd.NewFromString(text)
		if err == nil && sum != nil {
			_, err = apd.BaseContext.Add(number, sum, number)
		}
		if err != nil {
			log.Fatal(err)
		}
		sum = number
	}
	text := sum.Text('f')
	fmt.Printf("%s = %s, valid JSON: %t\n", strings.Join(numbers, " + "), text, json.Valid([]byte(text)))
}

func main() {
	show("1e2", "-1e2")
	show("0", "1e2", "-1e2")
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/apd/v3@v3.2.3 >/dev/null 2>&1
go run . | tee output
diff output - <<'END'
1e2 + -1e2 = 000, valid JSON: false
0 + 1e2 + -1e2 = 0, valid JSON: true
END
