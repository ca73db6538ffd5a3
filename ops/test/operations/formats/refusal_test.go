package formats

import (
	"cmp"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	lsm "github.com/cockroachdb/pebble/v2"
	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func releasesBeforeVersion4() []string { return []string{firstRelease, "0.2.0", "0.3.0"} }

// unsupportedReleases have a cluster version below coord.OldestClusterVersion.
func unsupportedReleases() []string { return append(releasesBeforeVersion4(), "0.4.0", "0.5.0") }

// wayToGo returns the releases that the refusal of a release's cluster must name.
func wayToGo(release string) string {
	const lastTwo = "release 0.5.0 (commit 5f7aba3a), and then likewise release 0.6.0 (commit 978bea63), first"
	switch release {
	case "0.5.0":
		return "upgrade through release 0.6.0 (commit 978bea63) first"
	case "0.4.0":
		return "upgrade through " + lastTwo
	case "0.3.0":
		return "upgrade through release 0.4.0 (commit 5742622b), " + lastTwo
	}
	return "upgrade through release 0.3.0 (commit 95b4b380), release 0.4.0 (commit 5742622b), " + lastTwo
}

func TestOldClusterIsRefusedAndUnchanged(t *testing.T) { testRefusal(t, withBadger) }

func testRefusal(t *testing.T, kind string) {
	t.Parallel()
	for _, release := range unsupportedReleases() {
		t.Run(release, func(t *testing.T) {
			s := emptyStores(t, kind, unpack(t, filepath.Join(releases, release, kind+".zip")))
			s.load(t)
			before := s.contents(t)

			config := filepath.Join(t.TempDir(), "coordinator.hcl")
			must.Succeed(t, os.WriteFile(config, []byte(s.configuration(t)), 0o600))
			const free = "127.0.0.1:0"
			for _, args := range [][]string{
				{"-config", config},
				{"storage", "-id", "storage-1", "-data", s.path("storage-1")},
				// With Postgres, the directory has only the nodes, and -dev begins with an empty store.
				{"-dev", "-data", s.dir, "-redis-listen", free, "-http-listen", free},
			} {
				_, said, code := harness.RunRefused(t, append(args, "-listen", free, "-ops-listen", free)...)
				if code != 1 || !strings.Contains(said, wayToGo(release)) {
					t.Errorf("%s: exit code %d: %s", args[0], code, said)
				}
				if !slices.Equal(s.contents(t), before) {
					t.Fatalf("%s has changed the cluster", args[0])
				}
			}
		})
	}
}

type onlyErrors struct{ lsm.Logger }

func (onlyErrors) Infof(string, ...any) {}

// contents returns all rows of the metadata store, and the format and all entries of each node.
// The files themselves may differ, because opening a database replays its log.
func (s *stores) contents(t *testing.T) (all []string) {
	for _, id := range nodeIDs() {
		db := must.Value(lsm.Open(s.path(id), &lsm.Options{ReadOnly: true, Logger: onlyErrors{lsm.DefaultLogger}}))(t)
		all = append(all, db.FormatMajorVersion().String())
		entries := must.Value(db.NewIter(nil))(t)
		for entries.First(); entries.Valid(); entries.Next() {
			all = append(all, string(entries.Key()), string(entries.Value()))
		}
		must.Succeed(t, entries.Close())
		must.Succeed(t, db.Close())
	}

	query := s.querySQLite
	tables := "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY 1"
	if s.database != "" {
		query = s.queryPostgres
		tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1"
	}
	for _, table := range query(t, tables) {
		all = append(all, table)
		all = append(all, query(t, "SELECT * FROM "+table)...)
	}
	return all
}

func (s *stores) querySQLite(t *testing.T, query string) (found []string) {
	db := must.Value(sql.Open("sqlite", s.path(sqliteFile)))(t)
	defer db.Close()
	rows := must.Value(db.QueryContext(t.Context(), query))(t)
	defer rows.Close()

	values := make([]any, len(must.Value(rows.Columns())(t)))
	var places []any
	for i := range values {
		places = append(places, &values[i])
	}
	for rows.Next() {
		must.Succeed(t, rows.Scan(places...))
		found = append(found, fmt.Sprint(values...))
	}
	must.Succeed(t, rows.Err())
	return found
}

func (s *stores) queryPostgres(t *testing.T, query string) []string {
	conn := must.Value(pgx.Connect(t.Context(), s.database))(t)
	defer conn.Close(t.Context())
	rows := must.Value(conn.Query(t.Context(), query))(t)
	return must.Value(pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		values, err := row.Values()
		return fmt.Sprint(values...), err
	}))(t)
}

// upgrade does to an older cluster what "upgrade finish" of release 0.6.0 does: the store and the nodes get a topology
// of cluster version 6. All records keep their old form.
func (s *stores) upgrade(t *testing.T) {
	metadata := s.openMetadata(t)
	defer metadata.Close()
	next := must.Value(metadata.Topology(t.Context()))(t)
	if next.ClusterVersion() >= coord.ClusterVersion6 {
		return
	}
	next.Version++
	next.Epoch = coord.ClusterVersion6.FirstEpoch()
	next.Store = cmp.Or(next.Store, "upgraded")
	must.Succeed(t, metadata.SetTopology(t.Context(), coord.TopologyStep{Next: next}))

	offer := coord.CatalogRequest{TopologyID: next.ID(), Topology: must.Value(next.Encode())(t)}
	for _, id := range nodeIDs() {
		node := must.Value(pebble.OpenNode(pebble.NodeOptions{
			ID: id, Dir: s.path(id), MinFreeBytes: 1,
			Supports: coord.ClusterVersions{Oldest: 1, Newest: coord.ClusterVersion6},
		}))(t)
		must.Value(node.Catalog(t.Context(), offer))(t)
		must.Succeed(t, node.Close())
	}
}
