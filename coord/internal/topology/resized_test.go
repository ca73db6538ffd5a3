package topology

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func TestResized(t *testing.T) {
	ended := func(
		kind coord.MigrationKind, status coord.MigrationStatus, keyspace string, joint uint64,
	) coord.Migration {
		return coord.Migration{
			Kind: kind, Status: status, Tenant: keyspace, Keyspace: keyspace, To: 5, Joint: joint,
			EndedAt: time.Unix(1, 0),
		}
	}
	resize := func(keyspace string, joint uint64) coord.Migration {
		return ended(coord.MigrationResize, coord.MigrationCompleted, keyspace, joint)
	}
	add := ended(coord.MigrationAdd, coord.MigrationCompleted, "", 11)
	for name, c := range map[string]struct {
		tenantsEpoch uint64
		migrations   []coord.Migration
		want         int // 0: not derived
	}{
		"up to date":             {10, []coord.Migration{resize("t", 9)}, 0},
		"resized":                {12, []coord.Migration{resize("t", 11)}, 5},
		"read during the resize": {11, []coord.Migration{resize("t", 10)}, 5},
		"another tenant":         {12, []coord.Migration{resize("u", 11)}, 3},
		"cancelled": {
			12, []coord.Migration{ended(coord.MigrationResize, coord.MigrationCancelled, "t", 11)}, 3,
		},
		"several migrations":     {16, []coord.Migration{add, resize("t", 13), resize("u", 15)}, 5},
		"a forgotten migration":  {14, []coord.Migration{resize("u", 13)}, 0},
		"reissued during a join": {12, []coord.Migration{add}, 0},
		"reissued afterwards":    {13, []coord.Migration{resize("t", 11)}, 0},
	} {
		topology := coord.Topology{TenantsEpoch: c.tenantsEpoch, Migrations: c.migrations}
		got, ok := Resized(&topology, coord.Tenant{ID: "t", Keyspace: "t", ReplicationFactor: 3, AsOf: 10})
		if ok != (c.want != 0) || (ok && got.ReplicationFactor != c.want) {
			t.Errorf("%s: got factor %d, %t, want %d", name, got.ReplicationFactor, ok, c.want)
		}
	}
}
