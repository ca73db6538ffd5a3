#!/usr/bin/env bash
# github.com/cockroachdb/pebble/v2 v2.1.7: Options.DisableTableStats stops the job that collects table statistics, but
# tables are still added to that job's queue. Their metadata stays in memory after compactions have removed them.
# The option's documentation mentions only compaction heuristics.
#
# Output seen:
#   DisableTableStats false: 0 tables exist, 0 are queued
#   DisableTableStats true: 0 tables exist, 20 are queued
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
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	for _, disabled := range []bool{false, true} {
		options := &pebble.Options{FS: vfs.NewMem(), DisableAutomaticCompactions: true, DisableTableStats: disabled}
		db, err := pebble.Open("db", options)
		check(err)
		for range 20 {
			check(db.Set([]byte("k"), nil, nil))
			check(db.Flush())
			check(db.Delete([]byte("k"), nil))
			check(db.Flush())
			check(db.Compact(context.Background(), []byte("a"), []byte("z"), false))
		}
		for i := 0; i < 50 && db.Metrics().Table.PendingStatsCollectionCount > 0; i++ {
			time.Sleep(100 * time.Millisecond)
		}
		m := db.Metrics()
		fmt.Printf("DisableTableStats %t: %d tables exist, %d are queued\n",
			disabled, m.Total().TablesCount, m.Table.PendingStatsCollectionCount)
		check(db.Close())
	}
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/cockroachdb/pebble/v2@v2.1.7 >/dev/null 2>&1
go run . | tee output
diff output - <<'END'
DisableTableStats false: 0 tables exist, 0 are queued
DisableTableStats true: 0 tables exist, 20 are queued
END
