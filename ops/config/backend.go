package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/human"
)

const maxPoolSize, postgresPort = 100_000, 5432

// postgresAddress is the address of Postgres, in parts that the environment can
// override individually.
type postgresAddress struct {
	url      secret.Value // url comes from the configuration file. The other fields override parts of url.
	host     string
	port     int
	database string
	user     string
	password secret.Value
	tls      *certs.Files // tls is the tls block of the configuration file, and ignores TLS parameters in url.
}

// complete returns the Postgres URL without the field password. The text of url stays as it is, and the overriding
// fields and the files for TLS follow it as parameters.
func (a postgresAddress) complete() (secret.Value, error) {
	address := a.fromParts()
	if !a.url.Empty() {
		address = a.url.Reveal()
		if a.host != "" && a.port == 0 && hasSeveralPorts(address) {
			return secret.Value{}, errors.New("it has several servers, so DATABASE_HOST needs DATABASE_PORT")
		}
		address = postgres.WithParameter(address, "host", a.host)
		if a.port != 0 {
			address = postgres.WithParameter(address, "port", strconv.Itoa(a.port))
		}
		address = postgres.WithParameter(address, "dbname", a.database)
		address = postgres.WithParameter(address, "user", a.user)
	}
	address, err := withTLS(address, a.tls)
	return secret.New(address), err
}

// fromParts returns the URL of an address that has none.
func (a postgresAddress) fromParts() string {
	u := url.URL{Scheme: "postgres", User: url.User(a.user), Path: "/" + a.database}
	port := strconv.Itoa(a.port)
	if strings.HasPrefix(a.host, "/") { // The host is the directory of a Unix socket.
		return postgres.WithParameter(postgres.WithParameter(u.String(), "host", a.host), "port", port)
	}
	u.Host = net.JoinHostPort(a.host, port)
	return u.String()
}

// backend decodes a block whose label selects one of the known stores.
func (b *block) backend(kind string, known []string, decode func(*block)) {
	found := b.blocks(kind, "backend")
	for _, store := range found {
		if !slices.Contains(known, store.label) {
			b.report(store.labelAt, "Unknown "+kind+" backend",
				fmt.Sprintf("%q is unknown; use %s.", store.label, alternatives(known)))
			continue
		}
		decode(store)
		store.close()
	}
	b.rejectDuplicates(found)
}

// alternatives formats names as "a", "b" or "c".
func alternatives(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return human.Enumerate("or", quoted...)
}

// metadata decodes the metadata block into c. The address of Postgres is returned separately, because the
// environment may still override parts of the address.
func (b *block) metadata(c *Config) (address postgresAddress) {
	b.backend("metadata", []string{"postgres", "sqlite"}, func(b *block) {
		switch b.label {
		case "postgres":
			p := &Postgres{
				Pool: postgres.Options{
					MaxConnections: 50, MinConnections: 10, ConnMaxLifetime: postgres.DefaultConnMaxLifetime,
				},
			}
			address = b.postgresAddress()
			b.passwordFile(&p.Pool.PasswordFile, address.password)
			b.integer(&p.Pool.MaxConnections, "max_connections", 1, maxPoolSize)
			p.Pool.MinConnections = min(p.Pool.MinConnections, p.Pool.MaxConnections) // Only the default yields.
			b.integer(&p.Pool.MinConnections, "min_connections", 0, maxPoolSize)
			b.duration(&p.Pool.ConnMaxLifetime, "conn_max_lifetime", time.Second, 24*time.Hour)
			b.clientTLS(&address.tls)
			if p.Pool.MinConnections > p.Pool.MaxConnections {
				b.report(firstRange(b.at, b.attr("min_connections"), b.attr("max_connections")),
					"Min connections above max connections",
					fmt.Sprintf("metadata.min_connections is %d, metadata.max_connections %d.",
						p.Pool.MinConnections, p.Pool.MaxConnections))
			}
			c.Metadata = Metadata{Postgres: p}
		case "sqlite":
			s := &sqlite.Options{}
			b.text(&s.Path, "path", checkPath)
			c.Metadata = Metadata{SQLite: s}
		}
	})
	return address
}

func (b *block) postgresAddress() postgresAddress {
	a := postgresAddress{host: "localhost", port: postgresPort, database: "pairdb_metadata", user: "coordinator"}
	full := b.attr("url")
	parts := []*hcl.Attribute{b.attr("host"), b.attr("port"), b.attr("database"), b.attr("user"), b.attr("password")}
	if full != nil {
		a = postgresAddress{}
		b.postgresURL(&a.url, "url")
		for _, attr := range parts {
			if attr != nil {
				b.report(attr.Range, "Address given twice",
					fmt.Sprintf("metadata.url contains it already; remove %s, or url.", attr.Name))
			}
		}
		return a
	}
	b.text(&a.host, "host", checkHost)
	b.integer(&a.port, "port", 1, 65535)
	b.text(&a.database, "database", checkID)
	b.text(&a.user, "user", checkID)
	b.secret(&a.password, "password")
	return a
}

func (b *block) postgresURL(dst *secret.Value, name string) {
	attr := b.attr(name)
	if attr == nil {
		return
	}
	b.secret(dst, name)
	if err := CheckPostgresURL(dst.Reveal()); err != nil {
		b.invalid(attr, "Invalid "+words(name), "%v.", err)
	}
}

// decode reads the blocks idempotency and previous_idempotency. The longer ttl applies to both, because
// the previous store's records must be consulted, kept and outlived by tombstones for the ttl that they
// were written with.
func (i *Idempotency) decode(b *block, ttl *time.Duration) {
	const maxTTL = 30 * 24 * time.Hour
	b.idempotencyStore("idempotency", i, func(b *block) { b.duration(ttl, "ttl", time.Second, maxTTL) })
	previous := Idempotency{}
	previousTTL := coord.DefaultIdempotencyTTL
	b.idempotencyStore("previous_idempotency", &previous, func(b *block) {
		b.duration(&previousTTL, "ttl", time.Second, maxTTL)
		i.Previous = &previous
		*ttl = max(*ttl, previousTTL)
	})
}

// idempotencyStore decodes a block that describes an idempotency store, and then passes the block to rest.
func (b *block) idempotencyStore(kind string, dst *Idempotency, rest func(*block)) {
	b.backend(kind, []string{coord.ClusterStore, "redis", "badger"}, func(b *block) {
		switch b.label {
		case coord.ClusterStore:
			*dst = Idempotency{Cluster: true}
		case "redis":
			r := &redis.Options{MaxRetries: redis.DefaultMaxRetries, PoolSize: redis.DefaultPoolSize, MinIdleConns: 10}
			*dst = Idempotency{Redis: r}
			b.redisAddress(r)
			b.text(&r.Username, "username", checkID)
			b.secret(&r.Password, "password")
			b.passwordFile(&r.PasswordFile, r.Password)
			b.integer(&r.WaitReplicas, "wait_replicas", 0, 16)
			b.boolean(&r.MayLoseRecords, "may_lose_records")
			b.secret(&r.SentinelPassword, "sentinel_password")
			b.clientTLS(&dst.RedisTLS)
			b.integer(&r.DB, "db", 0, 1<<20)
			b.integer(&r.MaxRetries, "max_retries", 0, 100)
			r.MaxRetries = cmp.Or(r.MaxRetries, -1) // Package redis takes 0 for the default, and -1 for no retries.
			b.integer(&r.PoolSize, "pool_size", 1, maxPoolSize)
			b.integer(&r.MinIdleConns, "min_idle_conns", 0, maxPoolSize)
			if r.MinIdleConns > r.PoolSize {
				b.report(firstRange(b.at, b.attr("min_idle_conns"), b.attr("pool_size")),
					"Min idle conns above pool size",
					fmt.Sprintf("idempotency.min_idle_conns is %d, idempotency.pool_size %d.",
						r.MinIdleConns, r.PoolSize))
			}
		case "badger":
			*dst = Idempotency{Badger: &badger.IdempotencyOptions{}}
			b.text(&dst.Badger.Dir, "path", checkPath)
		}
		rest(b)
	})
}

// redisAddress decodes the address, which can be given as HOST:PORT, as separate
// parts, or as a list.
func (b *block) redisAddress(dst *redis.Options) {
	host := "localhost"
	port := 6379
	dst.Addresses = []string{net.JoinHostPort(host, strconv.Itoa(port))}
	address := b.attr("address")
	addresses := b.attr("addresses")
	hostAttr := b.attr("host")
	portAttr := b.attr("port")
	b.text(&dst.MasterName, "master_name", checkID)
	b.boolean(&dst.Cluster, "cluster")
	if dst.Cluster && dst.MasterName != "" {
		b.report(firstRange(b.at, b.attr("cluster")), "Cluster with sentinels",
			"A Redis Cluster has no sentinels; remove idempotency.cluster or idempotency.master_name.")
	}
	given := 0
	for _, one := range []bool{address != nil, addresses != nil, hostAttr != nil || portAttr != nil} {
		if one {
			given++
		}
	}
	if given > 1 {
		b.report(firstRange(hcl.Range{}, hostAttr, portAttr, addresses, address), "Address given twice",
			"Keep one of idempotency.address, idempotency.addresses, and host with port.")
		return
	}
	switch {
	case addresses != nil:
		b.texts(&dst.Addresses, "addresses", checkAddress)
	case hostAttr != nil || portAttr != nil:
		b.text(&host, "host", checkHost)
		b.integer(&port, "port", 1, 65535)
		dst.Addresses = []string{net.JoinHostPort(host, strconv.Itoa(port))}
	default:
		b.text(&dst.Addresses[0], "address", checkAddress)
	}
}

// firstRange returns the range of the first attribute that exists, or else fallback.
func firstRange(fallback hcl.Range, attrs ...*hcl.Attribute) hcl.Range {
	for _, attr := range attrs {
		if attr != nil {
			return attr.Expr.Range()
		}
	}
	return fallback
}
