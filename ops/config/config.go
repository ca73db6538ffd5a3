// Package config reads the coordinator's configuration: an HCL file, the environment and flags, on top of defaults.
// Load reports all faults at once, each with its position.
//
// A setting is declared in the options of the package that uses the setting, and has its default there. This package
// decodes directly into these options. Package process adds what no file can say: stores, credentials and callbacks.
package config

import (
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Config is a complete, valid configuration. A Config does not change after Load has returned.
type Config struct {
	NodeID string
	// DataDir is empty by default in dev mode, which then uses a temporary directory.
	DataDir string
	// Insecure lets other machines connect without TLS and tokens.
	Insecure bool
	// AllowedHosts are the names under which HTTP is served without tokens, besides localhost and IP addresses.
	AllowedHosts []string

	Server, Redis, HTTP Listener
	MaxConnections      int           // MaxConnections limits the connections for each of gRPC, Redis and HTTP.
	ShutdownTimeout     time.Duration // ShutdownTimeout is how long a shutdown waits for requests in flight.
	RedisScripts        bool          // RedisScripts lets Redis clients run Lua scripts.

	Engine      engine.Options
	Gate        entry.Options
	Metadata    Metadata
	Idempotency Idempotency

	StorageNodes  []coord.StorageNode // StorageNodes are registered at the start, in the order of the file.
	VirtualNodes  int                 // VirtualNodes is the default number of ring tokens of a storage node.
	EmbeddedNodes int                 // EmbeddedNodes is the number of storage nodes inside this process.
	StorageTLS    *certs.Files        // Connections to storage nodes are plain text if StorageTLS is nil.
	OwnNode       *OwnNode            // OwnNode is nil without the flag -storage-node.

	Auth      []Issuer // Requests need no token if Auth is nil.
	AuditFile string   // Administrators' operations go to the process's log if AuditFile is empty.
	Metrics   Metrics
	Logging   logging.Options
	Tracing   *Tracing // Nothing is traced if Tracing is nil.

	// Warnings are log lines about settings that are dangerous or have no effect.
	Warnings []string
}

// Listener is where the clients of one protocol connect.
type Listener struct {
	Listen string       // The protocol is not served if Listen is empty.
	TLS    *certs.Files // Connections are plain text if TLS is nil.
}

// Metadata selects the metadata store: exactly one field is set.
type Metadata struct {
	Postgres *Postgres
	SQLite   *sqlite.Options // An empty path means metadata.db in the data directory.
}

// Idempotency selects the store of idempotency records: exactly one backend is set.
type Idempotency struct {
	Cluster  bool // Cluster keeps the records on the storage nodes.
	Redis    *redis.Options
	RedisTLS *certs.Files               // Connections to Redis are plain text if RedisTLS is nil.
	Badger   *badger.IdempotencyOptions // An empty directory selects the folder "idempotency" in the data directory.
	// Previous is the block previous_idempotency, the store that the cluster is leaving, or nil.
	Previous *Idempotency
}

// Blocks returns the configured stores by the name of their block.
func (i *Idempotency) Blocks() map[string]*Idempotency {
	blocks := map[string]*Idempotency{"idempotency": i}
	if i.Previous != nil {
		blocks["previous_idempotency"] = i.Previous
	}
	return blocks
}

// Postgres is a PostgreSQL database. The URL is kept outside the field Pool,
// so that printing a Config shows no password.
type Postgres struct {
	// URL is complete, with the parameters for TLS. A password that was given beside it is in Pool.
	URL  secret.Value
	Pool postgres.Options
}

// Options returns the options of the pool, with the URL revealed.
func (p *Postgres) Options() *postgres.Options {
	o := p.Pool
	o.URL = p.URL.Reveal()
	return &o
}

// Metrics configures the ops server, the HTTP server for metrics, health checks and the web console.
type Metrics struct {
	Enabled bool // Enabled serves the metrics at Path. Health checks are served in either case.
	Listen  string
	Path    string
	PProf   bool         // PProf serves /debug/pprof.
	TLS     *certs.Files // Connections are plain text if TLS is nil.
}

// Defaults that flags and storage nodes share with the configuration file.
const (
	DefaultListen      = "127.0.0.1:50051"
	DefaultOpsListen   = "127.0.0.1:9090"
	DefaultMetricsPath = "/metrics"
	DefaultLogLevel    = "info"
	DefaultLogFormat   = "json"

	// DevRedis and DevHTTP are the default addresses for Redis clients and HTTP clients in dev mode.
	DevRedis = "127.0.0.1:50379"
	DevHTTP  = "127.0.0.1:50080"
)

// defaults returns the default settings. Some defaults differ in dev mode, to suit a person at a terminal.
func defaults(dev bool) *Config {
	c := &Config{
		NodeID:          "coordinator-1",
		DataDir:         "/var/lib/pairdb",
		Server:          Listener{Listen: DefaultListen},
		MaxConnections:  entry.DefaultMaxConnections,
		ShutdownTimeout: 30 * time.Second,
		RedisScripts:    true,
		Gate: entry.Options{
			ReadTimeout: entry.DefaultTimeout, WriteTimeout: entry.DefaultTimeout,
			MaxMembers: collection.MaxMembers, MaxValue: coord.MaxValueBytes,
			MaxInFlight: limit.DefaultMaxInFlight, MaxHeldBytes: limit.DefaultMaxBytes,
		},
		VirtualNodes: ring.DefaultVirtualNodes,
		Metrics:      Metrics{Enabled: true, Listen: DefaultOpsListen, Path: DefaultMetricsPath},
		Logging:      logging.Options{Level: DefaultLogLevel, Format: DefaultLogFormat},
	}
	c.Engine.SetDefaults()
	if dev {
		c.DataDir = ""
		c.Redis.Listen = DevRedis
		c.HTTP.Listen = DevHTTP
		c.EmbeddedNodes = 3
		c.Logging.Format = "text"
	}
	return c
}
