// Package config reads the coordinator's configuration: an HCL file, the
// environment and flags, on top of defaults. It reports all faults at once, with
// their positions. Its types are plain values. Package process converts them to the options
// of the packages that it uses.
package config

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Config is a complete, valid configuration. It does not change after Load has
// returned it.
type Config struct {
	NodeID       string
	Zone         string   // where this process runs; may be empty
	DataDir      string   // empty in dev mode unless given; it means a temporary directory
	Insecure     bool     // others may connect without TLS and tokens
	AllowedHosts []string // names under which HTTP is served without tokens, besides localhost and IP addresses
	Server       Server
	Redis        RedisListener
	HTTP         Listener
	Metadata     Metadata
	Idempotency  Idempotency
	StorageNodes []StorageNode // in the order of the file
	Storage      Storage
	HashRing     HashRing
	Consistency  Consistency
	Cache        Cache
	Maintenance  Maintenance
	Auth         *Auth // nil: no authentication
	Limits       Limits
	Audit        Audit
	Metrics      Metrics
	Logging      Logging
	Tracing      *Tracing // nil: nothing is traced

	// Warnings are log lines about settings that are dangerous or have no effect.
	Warnings []string
}

// Server is the gRPC listener.
type Server struct {
	Listen          string
	MaxConnections  int
	ReadTimeout     time.Duration // of a whole read RPC
	WriteTimeout    time.Duration // of a whole write or delete RPC
	ShutdownTimeout time.Duration // for requests in flight at a shutdown
	TLS             *ServerTLS    // nil: plain text
}

// Listener is where clients of another protocol than gRPC connect.
type Listener struct {
	Listen string     // empty: nowhere
	TLS    *ServerTLS // nil: plain text
}

// RedisListener is where Redis clients connect, and what they may do.
type RedisListener struct {
	Listener
	MaxMembers int  // of a hash, a set, a sorted set or a list
	Scripts    bool // clients may run Lua scripts
}

// ServerTLS names PEM files. With ClientCAFile, clients need a certificate. With
// ClientNames, it must be valid for one of these DNS names.
type ServerTLS struct {
	CertFile, KeyFile, ClientCAFile string
	ClientNames                     []string
}

// Metadata selects the metadata store: exactly one field is set.
type Metadata struct {
	Postgres *Postgres
	SQLite   *SQLite
}

// Postgres is a metadata store in PostgreSQL.
type Postgres struct {
	// URL is complete: postgres://USER:PASSWORD@HOST:PORT/DATABASE?PARAMETERS,
	// including the parameters for TLS. So are the other URLs.
	URL             Secret
	SessionURL      Secret // a direct connection, if URL leads to a pooler without sessions; may be empty
	MaxConnections  int
	MinConnections  int
	ConnMaxLifetime time.Duration
}

// SQLite is a metadata store in a file. An empty path means metadata.db in the
// data directory.
type SQLite struct {
	Path string
}

// Idempotency selects the store of idempotency records: exactly one backend is set.
type Idempotency struct {
	Redis    *Redis
	Badger   *Badger
	Postgres *PostgresIdempotency
	TTL      time.Duration // how long a record is kept
}

// PostgresIdempotency is an idempotency store in PostgreSQL. An empty URL means the
// database of the metadata.
type PostgresIdempotency struct {
	URL            Secret
	MaxConnections int
}

// Redis is an idempotency store in Redis. Several addresses belong to a
// cluster or, with MasterName, to sentinels.
type Redis struct {
	Addresses        []string // HOST:PORT each
	MasterName       string
	Cluster          bool   // even a single address belongs to a cluster
	Username         string // empty: Redis's default user
	Password         Secret
	SentinelPassword Secret
	DB               int
	MaxRetries       int
	PoolSize         int
	MinIdleConns     int
	WaitReplicas     int        // replicas that must store a record before it counts
	TLS              *ClientTLS // nil: plain text
}

// Badger is an idempotency store in a directory. An empty path means
// idempotency in the data directory.
type Badger struct {
	Path string
}

// StorageNode is a storage node to register at start.
type StorageNode struct {
	ID           string
	Host         string
	Port         int
	VirtualNodes int
}

// Storage configures connections to storage nodes, and those inside this process.
type Storage struct {
	Embedded int
	TLS      *ClientTLS // nil: plain text
}

// ClientTLS names PEM files. Without CAFile, the system's authorities are trusted.
// CertFile and KeyFile, given together, are this process's own certificate.
type ClientTLS struct {
	CAFile, CertFile, KeyFile string
}

// Maintenance configures background work.
type Maintenance struct {
	BytesPerSecond int           // limit for copying values in topology changes and repairs
	CleanupDelay   time.Duration // how long nodes keep ranges that they no longer own
	RepairInterval time.Duration // time in which all replicas are compared once
	HintLifetime   time.Duration
	TombstoneGrace time.Duration // 0: a little more than LeastTombstoneGrace
}

// LeastTombstoneGrace is how long tombstones must be kept: as long as delayed
// writes could bring back the values that were deleted.
func (c *Config) LeastTombstoneGrace() time.Duration {
	return max(c.Maintenance.HintLifetime, c.Idempotency.TTL) + c.Consistency.WriteTimeout + coord.MessageLifetime
}

// HashRing is the ring of storage nodes.
type HashRing struct {
	VirtualNodes   int           // default of a node
	UpdateInterval time.Duration // time between polls of the metadata store
}

// Consistency configures reads and writes of replicas.
type Consistency struct {
	DefaultLevel coord.Level   // never coord.LevelDefault
	WriteTimeout time.Duration // of the replica phase of a write
	ReadTimeout  time.Duration // of the replica phase of a read
	RepairAsync  bool
}

// Cache is the cache of tenants.
type Cache struct {
	TenantConfigTTL time.Duration
	MaxSize         int // tenants
}

// Auth configures authentication.
type Auth struct {
	JWT JWT
}

// JWT configures how bearer tokens are verified, and their claims.
type JWT struct {
	Issuer, Audience string // empty: not checked
	Leeway           time.Duration
	Keys             []JWTKey
	JWKSFile         string
	TenantClaim      string
	RolesClaim       string
}

// JWTKey is a verification key.
type JWTKey struct {
	ID, Algorithm, File string
}

// Limits protect the coordinator and its tenants from each other.
type Limits struct {
	MaxValueBytes int
	MaxInFlight   int
	MaxHeldBytes  int // of values in memory
	Tenant        TenantLimits
}

// TenantLimits apply to each tenant separately; 0 means no limit.
type TenantLimits struct {
	OperationsPerSecond int64
	BytesPerSecond      int64
	Concurrency         int64
	StoredBytes         int64
}

// Audit configures the log of administrators' operations.
type Audit struct {
	File string // empty: the process's log
}

// Metrics configures the ops server. Enabled concerns only Path.
type Metrics struct {
	Enabled bool
	Listen  string
	Path    string
	PProf   bool // serve /debug/pprof
}

// Logging configures the log.
type Logging struct {
	Level  string // trace, debug, info, warn or error
	Format string // json or text
}

// defaults returns the default settings. Dev mode has different ones where
// a person at a terminal needs them.
func defaults(dev bool) *Config {
	c := &Config{
		NodeID:  "coordinator-1",
		DataDir: "/var/lib/pairdb",
		Server: Server{
			Listen:          "127.0.0.1:50051",
			MaxConnections:  1000,
			ReadTimeout:     10 * time.Second,
			WriteTimeout:    10 * time.Second,
			ShutdownTimeout: 30 * time.Second,
		},
		Redis:       RedisListener{MaxMembers: 4096, Scripts: true},
		Idempotency: Idempotency{TTL: coord.DefaultIdempotencyTTL},
		HashRing:    HashRing{VirtualNodes: 150, UpdateInterval: 30 * time.Second},
		Consistency: Consistency{
			DefaultLevel: coord.Quorum,
			WriteTimeout: 5 * time.Second,
			ReadTimeout:  3 * time.Second,
			RepairAsync:  true,
		},
		Cache: Cache{TenantConfigTTL: 5 * time.Minute, MaxSize: 10_000},
		Maintenance: Maintenance{
			BytesPerSecond: 64 << 20,
			CleanupDelay:   time.Minute,
			RepairInterval: time.Minute,
			HintLifetime:   coord.DefaultHintLifetime,
		},
		Limits:  Limits{MaxValueBytes: coord.MaxValueBytes, MaxInFlight: 10_000, MaxHeldBytes: 512 << 20},
		Metrics: Metrics{Enabled: true, Listen: "127.0.0.1:9090", Path: "/metrics"},
		Logging: Logging{Level: "info", Format: "json"},
	}
	if dev {
		c.DataDir = ""
		c.Redis.Listen, c.HTTP.Listen = DevRedis, DevHTTP
		c.Storage.Embedded = 3
		c.Logging.Format = "text"
	}
	return c
}

// Where Redis and HTTP clients connect in dev mode, if no other address is chosen and
// nobody uses these.
const (
	DevRedis = "127.0.0.1:50379"
	DevHTTP  = "127.0.0.1:50080"
)

func defaultPostgres() *Postgres {
	return &Postgres{MaxConnections: 50, MinConnections: 10, ConnMaxLifetime: 30 * time.Minute}
}

func defaultRedis() *Redis {
	return &Redis{Addresses: []string{"localhost:6379"}, MaxRetries: 3, PoolSize: 100, MinIdleConns: 10}
}

func defaultJWT() JWT {
	return JWT{Leeway: 30 * time.Second, TenantClaim: "tenant_id", RolesClaim: "roles"}
}
