#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7: Options.MaxManifestFileSize is documented as the size at which the manifest
# is rolled over. But Pebble also waits for about as many changes as it has tables, and then keeps the previous file.
# A manifest names the first and the last key of each table. So even with a maximum of one byte, a key that was deleted
# and compacted away stays readable for longer, the larger the database is.
#
# Output seen:
#   0 other tables: the key outlasts 40 further flushes: false
#   200 other tables: the key outlasts 40 further flushes: true
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func inManifest(fs vfs.FS, key []byte) (found bool) {
	names, err := fs.List("db")
	check(err)
	for _, name := range names {
		if strings.HasPrefix(name, "MANIFEST") {
			file, err := fs.Open("db/" + name)
			check(err)
			content, err := io.ReadAll(file)
			check(err)
			found = found || bytes.Contains(content, key)
		}
	}
	return found
}

func main() {
	for _, tables := range []int{0, 200} {
		fs := vfs.NewMem()
		db, err := pebble.Open("db", &pebble.Options{FS: fs, MaxManifestFileSize: 1, DisableAutomaticCompactions: true})
		check(err)
		flush := func(key []byte) {
			check(db.Set(key, nil, nil))
			check(db.Flush())
		}
		for i := range tables {
			flush(fmt.Append(nil, "a", i))
		}

		key := []byte("the deleted key")
		flush(key)
		check(db.Delete(key, nil))
		check(db.Compact(context.Background(), []byte("t"), []byte("u"), false))
		for i := range 40 {
			flush(fmt.Append(nil, "b", i))
		}
		check(db.Close())
		fmt.Printf("%d other tables: the key outlasts 40 further flushes: %t\n", tables, inManifest(fs, key))
	}
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 >/dev/null 2>&1
go run . | tee output
diff output - <<'END'
0 other tables: the key outlasts 40 further flushes: false
200 other tables: the key outlasts 40 further flushes: true
END
