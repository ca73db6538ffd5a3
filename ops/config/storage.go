package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
)

// StorageProcess configures a storage node, which has flags and no file.
type StorageProcess struct {
	ID           string
	Listen       string
	DataDir      string
	Advertise    string // empty: the listen address
	OpsListen    string // empty: none
	PProf        bool   // serve profiles at OpsListen
	Sync         bool
	Memory       int64 // budget of the process in bytes; 0: from the cgroup or the machine
	WatchLog     int64 // MiB for remembered changes
	Logging      logging.Options
	TLS          certs.Files // of connections to it; zero: no TLS
	Insecure     bool        // others may connect without a client certificate
	AllowedHosts []string    // names of OpsListen besides localhost and IP addresses
	Join         Join
	Tracing      *Tracing // nil: nothing is traced
}

// MinStorageMemory is the least budget of a storage node, in bytes.
const MinStorageMemory = 128 << 20

// ParseMemory parses the budget of a storage node, such as 2GiB.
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
	if (s.TLS.Cert == "") != (s.TLS.Key == "") || s.TLS.CA != "" && s.TLS.Cert == "" {
		return errors.New("-tls-cert and -tls-key need each other, and -tls-client-ca needs both")
	}
	if s.WatchLog < 1 {
		return fmt.Errorf("-watch-log is %d, want at least 1", s.WatchLog)
	}
	if s.PProf && s.OpsListen == "" {
		return errors.New("-pprof needs -ops-listen")
	}
	// The default of Advertise is known only after listening, and is checked then.
	return s.Join.Check(cmp.Or(s.Advertise, "localhost:1"))
}

// Join says how a storage node registers with a coordinator.
type Join struct {
	Coordinator  string // HOST:PORT, or several with commas between; empty: the node does not register
	VirtualNodes int32  // 0: the coordinator's default
	Zone         string // where the node runs; may be empty

	TokenFile     string // empty: the token in $COORDINATOR_TOKEN, if any
	CA, Cert, Key string // PEM files; CA or Cert enables TLS
}

// Check reports invalid flags. Coordinators reach the node at the address
// advertise.
func (j *Join) Check(advertise string) error {
	if err := coord.CheckZone(j.Zone); err != nil {
		return fmt.Errorf("-zone is %.50q, %w", j.Zone, err)
	}
	if j.Coordinator == "" {
		return nil
	}
	for addr := range strings.SplitSeq(j.Coordinator, ",") {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return fmt.Errorf("-join %q is not HOST:PORT", addr)
		}
	}
	if (j.Cert == "") != (j.Key == "") {
		return errors.New("-join: -cert and -key need each other")
	}
	host, port, err := net.SplitHostPort(advertise)
	if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || n == 0 || host == "" {
		return fmt.Errorf("-advertise %q is not HOST:PORT", advertise)
	}
	return nil
}
