#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7: in a program that is built with -race, each iterator over a table formats
# a stack trace, and so does each Get that reaches a table. Its cost grows with the depth of the caller's stack.
# No option or build tag turns that off, so a program that only imports Pebble pays for it in its own tests.
#
# Output seen:
#   without -race: a deep stack makes a Get allocate over twice the bytes: false
#   with -race: a deep stack makes a Get allocate over twice the bytes: true
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"fmt"
	"log"
	"os"
	"runtime"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// allocated returns the bytes that a thousand Gets allocate, below some further calls.
func allocated(db *pebble.DB, depth int) uint64 {
	if depth > 0 {
		return allocated(db, depth-1)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 1000 {
		_, closer, err := db.Get([]byte("k"))
		check(err)
		check(closer.Close())
	}
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func main() {
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem()})
	check(err)
	check(db.Set([]byte("k"), []byte("v"), nil))
	check(db.Flush())
	shallow := allocated(db, 0)
	deep := allocated(db, 90)
	fmt.Printf("%s -race: a deep stack makes a Get allocate over twice the bytes: %t\n", os.Args[1], deep > 2*shallow)
	check(db.Close())
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 >/dev/null 2>&1
{ go run . without && CGO_ENABLED=1 go run -race . with; } | tee output
diff output - <<'END'
without -race: a deep stack makes a Get allocate over twice the bytes: false
with -race: a deep stack makes a Get allocate over twice the bytes: true
END
