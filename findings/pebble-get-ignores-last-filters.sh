#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7: DB.Get never uses the Bloom filters of the last level, where most data is,
# although a FilterPolicy writes them there. So looking up an absent key searches a data block. Iterators can opt in with
# IterOptions.UseL6Filters; Get has no such option.
#
# Output seen:
#   Get, level 0: the filter was asked for 100 of 100 absent keys
#   Get, level 6: the filter was asked for 0 of 100 absent keys
#   iterator with UseL6Filters, level 6: the filter was asked for 100 of 100 absent keys
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil && err != pebble.ErrNotFound {
		log.Fatal(err)
	}
}

func main() {
	options := &pebble.Options{FS: vfs.NewMem(), DisableAutomaticCompactions: true}
	for i := range options.Levels {
		options.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	db, err := pebble.Open("db", options)
	check(err)
	defer db.Close()
	for i := range 101 {
		check(db.Set(fmt.Appendf(nil, "k%03d", 2*i), nil, nil))
	}
	count := func(how string, lookUp func(key []byte)) {
		before := db.Metrics().Filter
		for i := range 100 {
			lookUp(fmt.Appendf(nil, "k%03d", 2*i+1))
		}
		m := db.Metrics()
		for level := range m.Levels {
			if m.Levels[level].TablesCount > 0 {
				fmt.Printf("%s, level %d: the filter was asked for %d of 100 absent keys\n", how, level, m.Filter.Hits+m.Filter.Misses-before.Hits-before.Misses)
			}
		}
	}
	get := func(key []byte) {
		_, _, err := db.Get(key)
		check(err)
	}
	check(db.Flush())
	count("Get", get)
	check(db.Compact(context.Background(), []byte("a"), []byte("z"), false))
	count("Get", get)
	count("iterator with UseL6Filters", func(key []byte) {
		it, err := db.NewIter(&pebble.IterOptions{UseL6Filters: true})
		check(err)
		it.SeekPrefixGE(key)
		check(it.Close())
	})
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 >/dev/null 2>&1
go run . | tee output
diff output - <<'END'
Get, level 0: the filter was asked for 100 of 100 absent keys
Get, level 6: the filter was asked for 0 of 100 absent keys
iterator with UseL6Filters, level 6: the filter was asked for 100 of 100 absent keys
END
