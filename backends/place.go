package backends

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// Place returns where the idempotency store is (see coord.StoreName). A path or a loopback address means another
// store on each machine, so the place then includes the machine's name,
// unless SQLite confines the cluster to one machine.
func (o *Options) Place() string {
	place := coord.ClusterStore
	address := ""
	switch {
	case o.Badger != nil:
		address, _ = filepath.Abs(o.Badger.Dir) // A path that cannot be resolved cannot be opened either.
		place = "Badger in " + address
	case o.Redis != nil:
		address = strings.Join(slices.Sorted(slices.Values(o.Redis.Addresses)), ",")
		place = strings.TrimSpace(fmt.Sprintf("Redis at %s/%d %s", address, o.Redis.DB, o.Redis.MasterName))
	}
	host, _, _ := net.SplitHostPort(strings.Split(address, ",")[0])
	if o.SQLite == nil && (filepath.IsAbs(address) || host == "localhost" || net.ParseIP(host).IsLoopback()) {
		machine, _ := os.Hostname() // An unknown name only makes the place less exact.
		place += " on " + machine
	}
	return strings.ToValidUTF8(place, "\uFFFD")
}
