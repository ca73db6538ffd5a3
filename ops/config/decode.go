package config

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
)

// These bounds of settings allow every sensible value, and catch mistakes with units.
const (
	minTimeout = time.Millisecond
	maxTimeout = time.Hour
	// maxEmbedded limits the storage nodes in one process.
	maxEmbedded = 64
	maxCount    = 1_000_000_000
)

// file decodes the whole file into c, except for the address of the metadata store, which is returned.
func (b *block) file(c *Config) postgresAddress {
	defer b.close()
	b.text(&c.NodeID, "node_id", checkID)
	b.text(&c.Engine.Zone, "zone", coord.CheckZone)
	b.text(&c.DataDir, "data_dir", checkPath)
	b.boolean(&c.Insecure, "insecure")
	b.texts(&c.AllowedHosts, "allowed_hosts", checkAllowedHost)
	b.listeners(c)
	address := b.metadata(c)
	c.Idempotency.decode(b, &c.Engine.IdempotencyTTL)
	nodes := b.blocks("storage_node", "id")
	b.single("storage", func(b *block) {
		b.integer(&c.EmbeddedNodes, "embedded", 0, maxEmbedded)
		b.clientTLS(&c.StorageTLS)
	})
	b.single("hash_ring", func(b *block) {
		b.integer(&c.VirtualNodes, "virtual_nodes", 1, ring.MaxVirtualNodes)
		b.duration(&c.Engine.TopologyInterval, "update_interval", 100*time.Millisecond, maxTimeout)
	})
	storageNodes(c, nodes) // The nodes are decoded after the block hash_ring, which sets their default virtual_nodes.
	b.consistency(&c.Engine)
	b.single("cache", func(b *block) {
		b.duration(&c.Engine.TenantTTL, "tenant_config_ttl", minTimeout, 24*time.Hour)
		b.integer(&c.Engine.TenantCacheSize, "max_size", 1, maxCount)
	})
	b.maintenance(&c.Engine)
	b.auth(c)
	b.limits(&c.Gate)
	b.single("audit", func(b *block) { b.text(&c.AuditFile, "file", checkPath) })
	c.Metrics.decode(b)
	b.single("logging", func(b *block) {
		b.text(&c.Logging.Level, "level", checkLogLevel)
		b.text(&c.Logging.Format, "format", checkLogFormat)
	})
	b.tracing(c)
	return address
}

func (b *block) listeners(c *Config) {
	listener := func(b *block, l *Listener) {
		b.text(&l.Listen, "listen", checkListen)
		b.serverTLS(&l.TLS)
	}
	b.single("server", func(b *block) {
		listener(b, &c.Server)
		b.integer(&c.MaxConnections, "max_connections", 1, 1_000_000)
		b.duration(&c.Gate.ReadTimeout, "read_timeout", minTimeout, maxTimeout)
		b.duration(&c.Gate.WriteTimeout, "write_timeout", minTimeout, maxTimeout)
		b.duration(&c.ShutdownTimeout, "shutdown_timeout", 0, maxTimeout)
	})
	b.single("redis", func(b *block) {
		listener(b, &c.Redis)
		b.integer(&c.Gate.MaxMembers, "max_members", 1, collection.MaxMembers)
		b.boolean(&c.RedisScripts, "scripts")
	})
	b.single("http", func(b *block) { listener(b, &c.HTTP) })
}

func (b *block) serverTLS(dst **certs.Files) {
	b.single("tls", func(b *block) {
		c := &certs.Files{}
		b.inputFile(&c.Cert, "cert_file")
		b.inputFile(&c.Key, "key_file")
		b.inputFile(&c.CA, "client_ca_file")
		b.texts(&c.Names, "client_names", checkHost)
		if names := b.attr("client_names"); names != nil && b.attr("client_ca_file") == nil {
			b.report(names.Range, "Names without authority", b.path+".client_names needs "+b.path+".client_ca_file.")
		}
		b.pair()
		if b.attr("cert_file") == nil && b.attr("key_file") == nil {
			b.report(b.at, "Missing certificate", b.path+" needs cert_file and key_file.")
		}
		*dst = c
	})
}

// pair reports a mistake if a block has only one of the attributes cert_file and key_file.
func (b *block) pair() {
	cert := b.attr("cert_file")
	key := b.attr("key_file")
	switch {
	case cert != nil && key == nil:
		b.report(cert.Range, "Certificate without key", fmt.Sprintf("%s.cert_file needs %s.key_file.", b.path, b.path))
	case cert == nil && key != nil:
		b.report(key.Range, "Key without certificate", fmt.Sprintf("%s.key_file needs %s.cert_file.", b.path, b.path))
	}
}

func storageNodes(c *Config, blocks []*block) {
	ids := map[string]hcl.Range{}
	addresses := map[string]hcl.Range{}
	for _, b := range blocks {
		if err := checkID(b.label); err != nil {
			b.report(b.labelAt, "Invalid storage node id", fmt.Sprintf("The label is %q: %v.", b.label, err))
		}
		if first, ok := ids[b.label]; ok {
			b.report(b.labelAt, "Duplicate storage node",
				fmt.Sprintf("%q is already at line %d.", b.label, first.Start.Line))
		} else {
			ids[b.label] = b.labelAt
		}
		node := coord.StorageNode{ID: b.label, VirtualNodes: c.VirtualNodes}
		var address string
		b.text(&address, "address", checkAddress)
		b.integer(&node.VirtualNodes, "virtual_nodes", 1, ring.MaxVirtualNodes)
		if b.attr("address") == nil {
			b.report(b.at, "Missing address", `A storage_node needs address = "HOST:PORT".`)
		}
		if address != "" {
			node.Host, node.Port, _ = splitAddress(address, 1)
			if first, ok := addresses[address]; ok {
				b.report(b.attr("address").Expr.Range(), "Duplicate storage node address",
					fmt.Sprintf("%q is already at line %d.", address, first.Start.Line))
			} else {
				addresses[address] = b.attr("address").Range
			}
		}
		c.StorageNodes = append(c.StorageNodes, node)
		b.close()
	}
}

// clientTLS decodes the tls block of a client, and returns the occurrences of the block.
func (b *block) clientTLS(dst **certs.Files) []*block {
	return b.single("tls", func(b *block) {
		c := &certs.Files{}
		b.inputFile(&c.CA, "ca_file")
		b.inputFile(&c.Cert, "cert_file")
		b.inputFile(&c.Key, "key_file")
		b.pair()
		*dst = c
	})
}

func (b *block) consistency(c *engine.Options) {
	b.single("consistency", func(b *block) {
		level := c.DefaultLevel.String()
		b.text(&level, "default_level", oneOf("one", "quorum", "all"))
		if parsed, err := coord.ParseLevel(level); err == nil {
			c.DefaultLevel = parsed
		}
		b.duration(&c.WriteTimeout, "write_timeout", minTimeout, maxTimeout)
		b.duration(&c.ReadTimeout, "read_timeout", minTimeout, maxTimeout)
		async := !c.AwaitRepair
		b.boolean(&async, "repair_async")
		c.AwaitRepair = !async
		b.boolean(&c.ServeWhenIsolated, "serve_when_isolated")
	})
}

func (b *block) maintenance(c *engine.Options) {
	b.single("maintenance", func(b *block) {
		b.integer64(&c.CopyRate, "bytes_per_second", 1<<10, 1<<40)
		b.duration(&c.CleanupDelay, "cleanup_delay", time.Second, 24*time.Hour)
		b.duration(&c.RepairInterval, "repair_interval", time.Second, 7*24*time.Hour)
		b.duration(&c.HintLifetime, "hint_lifetime", time.Second, 30*24*time.Hour)
		b.duration(&c.ErasureDeadline, "erasure_deadline", time.Minute, 365*24*time.Hour)
		b.duration(&c.TombstoneGrace, "tombstone_grace", time.Second, 365*24*time.Hour)
		least := c.LeastTombstoneGrace()
		if b.attr("tombstone_grace") != nil && c.TombstoneGrace != 0 && c.TombstoneGrace < least {
			b.report(b.attr("tombstone_grace").Expr.Range(), "Tombstone grace too short",
				"maintenance.tombstone_grace is "+c.TombstoneGrace.String()+"; the minimum is "+least.String()+
					": the longer of maintenance.hint_lifetime and the idempotency ttl, "+
					"plus consistency.write_timeout and 1m0s.")
		}
	})
}

func (b *block) limits(c *entry.Options) {
	b.single("limits", func(b *block) {
		b.integer(&c.MaxValue, "max_value_bytes", 1, coord.MaxValueBytes)
		b.integer(&c.MaxInFlight, "max_in_flight", 1, maxCount)
		b.integer64(&c.MaxHeldBytes, "max_held_bytes", 1<<20, 1<<50)
		b.single("tenant", func(b *block) {
			b.integer64(&c.TenantLimits.OperationsPerSecond, "operations_per_second", 0, maxCount)
			b.integer64(&c.TenantLimits.BytesPerSecond, "bytes_per_second", 0, 1<<50)
			b.integer64(&c.TenantLimits.Concurrency, "concurrency", 0, maxCount)
			b.integer64(&c.TenantLimits.StoredBytes, "stored_bytes", 0, 1<<60)
		})
	})
}

func (c *Metrics) decode(b *block) {
	b.single("metrics", func(b *block) {
		b.boolean(&c.Enabled, "enabled")
		b.text(&c.Listen, "listen", checkListen)
		b.text(&c.Path, "path", checkMetricsPath)
		b.boolean(&c.PProf, "pprof")
		b.serverTLS(&c.TLS)
	})
}

// checkMetricsPath checks that the path is valid and not used by anything else.
func checkMetricsPath(s string) error {
	if !strings.HasPrefix(s, "/") || strings.ContainsAny(s, " {}?#") {
		return errors.New(`want a path as in "/metrics"`)
	}
	for _, taken := range []string{"/health/", "/debug/"} {
		if s == "/" || strings.HasPrefix(s+"/", taken) {
			return errors.New("this path is already in use")
		}
	}
	return nil
}
