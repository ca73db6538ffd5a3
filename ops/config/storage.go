package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ring"
)

// StorageProcess configures a storage node, which has flags and no configuration file.
type StorageProcess struct {
	ID        string
	Listen    string
	DataDir   string
	Advertise string // Advertise is where coordinators reach the node; default: the listen address.
	OpsListen string // OpsListen is the HTTP address for health checks and metrics, or empty for none.
	PProf     bool   // PProf serves profiles at OpsListen.
	Sync      bool
	Memory    int64 // Memory is the process's budget in bytes. With 0, the cgroup or the machine decides.
	WatchLog  int64 // WatchLog is the disk space for the log of changed keys that watches read, in MiB.
	Logging   logging.Options
	TLS       certs.Files // Connections to the node are plain text if TLS is zero.
	Insecure  bool        // Insecure lets other machines connect without a client certificate.
	// AllowedHosts are the host names accepted at OpsListen, besides localhost and IP addresses.
	AllowedHosts []string
	Join         Join
	Tracing      *Tracing // Nothing is traced if Tracing is nil.
}

// DefaultWatchLog is the default of StorageProcess.WatchLog.
const DefaultWatchLog = 64

// MinStorageMemory is the smallest memory budget of a storage node, in bytes.
const MinStorageMemory = 128 << 20

// ParseMemory parses the memory budget of a storage node, such as 2GiB.
func ParseMemory(text string) (int64, error) {
	bytes, err := humanize.ParseBytes(text)
	if err != nil || bytes < MinStorageMemory || bytes > math.MaxInt64 {
		return 0, fmt.Errorf("want a size of at least %dMiB, such as 512MiB or 4GiB", MinStorageMemory>>20)
	}
	return int64(bytes), nil
}

// Check reports invalid flags.
func (s *StorageProcess) Check() error {
	if s.ID == "" || s.Listen == "" || s.DataDir == "" {
		return errors.New("-id, -listen and -data are required")
	}
	if (s.TLS.Cert == "") != (s.TLS.Key == "") || (s.TLS.CA != "" && s.TLS.Cert == "") {
		return errors.New("-tls-cert and -tls-key need each other, and -tls-client-ca needs both")
	}
	if s.WatchLog < 1 {
		return fmt.Errorf("-watch-log is %d, want at least 1", s.WatchLog)
	}
	if s.PProf && s.OpsListen == "" {
		return errors.New("-pprof needs -ops-listen")
	}
	// An empty Advertise gets a placeholder here, because the real default is known and checked only after listening.
	return s.Join.Check(cmp.Or(s.Advertise, "localhost:1"))
}

// Join says how a storage node registers with a coordinator.
type Join struct {
	// Coordinator is HOST:PORT, or a comma-separated list. The node does not register if Coordinator is empty.
	Coordinator  string
	VirtualNodes int32  // The coordinator's default applies if VirtualNodes is 0.
	Zone         string // Zone is where the node runs, and may be empty.

	TokenFile     string // The token in $COORDINATOR_TOKEN, if any, is used if TokenFile is empty.
	CA, Cert, Key string // CA, Cert and Key are PEM files. CA or Cert enables TLS.
}

// Check reports invalid flags. advertise is the address at which coordinators reach the node.
func (j *Join) Check(advertise string) error {
	if err := coord.CheckZone(j.Zone); err != nil {
		return fmt.Errorf("-zone is %.50q, %w", j.Zone, err)
	}
	if j.VirtualNodes < 0 || j.VirtualNodes > ring.MaxVirtualNodes {
		return fmt.Errorf("-virtual-nodes is %d, want 1 to %d", j.VirtualNodes, ring.MaxVirtualNodes)
	}
	if j.Coordinator == "" {
		return nil
	}
	for addr := range strings.SplitSeq(j.Coordinator, ",") {
		if _, _, err := splitAddress(addr, 1); err != nil {
			return fmt.Errorf("-join %q is not HOST:PORT", addr)
		}
	}
	if (j.Cert == "") != (j.Key == "") {
		return errors.New("-join: -cert and -key need each other")
	}
	if checkAddress(advertise) != nil {
		return fmt.Errorf("-advertise %q is not HOST:PORT", advertise)
	}
	return nil
}
