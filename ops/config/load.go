package config

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclparse"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/textfile"
)

// Source says where a configuration comes from. In order of precedence:
// Flags, Env, the file at Path, the defaults.
type Source struct {
	Flags Flags
	Env   func(name string) (value string, ok bool) // The environment is ignored if Env is nil.
	Path  string                                    // No file is read if Path is empty.
	// Dev selects defaults for a process without external dependencies: embedded
	// storage nodes, SQLite and Badger in the data directory.
	Dev bool
	// Test, if Dev is set too, selects free ports and a quiet log, for the tests of applications.
	Test bool
}

// maxFileBytes limits the size of a configuration file.
const maxFileBytes = 1 << 20

// Load reads, decodes and checks a configuration. The error for an invalid configuration has the type Faults and
// contains all faults. The error for a missing or unreadable file has another type.
func Load(src Source) (*Config, error) {
	if src.Path == "" && !src.Dev && src.NamesStores() {
		return loadWithoutFile(src)
	}
	if src.Path == "" {
		return parse(src, nil)
	}
	f, err := os.Open(src.Path)
	if err != nil {
		return nil, explainUnreadable(src, err)
	}
	defer f.Close()
	text, err := textfile.Read(f, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("read configuration %s: %w", src.Path, err)
	}
	if !bytes.Contains(text, []byte("\n")) {
		// HCL takes CR alone for no end of a line, so a first comment would swallow the whole file.
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return parse(src, text)
}

func parse(src Source, text []byte) (*Config, error) {
	d := &decoder{text: newSourceText(text, src.Path), opened: map[string][]*block{}}
	top := &block{decoder: d, body: new(hclsyntax.Body)}
	var end hcl.Range // end is the position at which a missing block is reported.
	present := map[string]bool{}
	if src.Path != "" {
		file, diags := hclparse.NewParser().ParseHCL(text, src.Path)
		if diags.HasErrors() {
			d.add(diags)
			d.faults.sort()
			return nil, d.faults
		}
		end = file.Body.MissingItemRange()
		if body, ok := file.Body.(*hclsyntax.Body); ok {
			top.body = body
			for _, b := range body.Blocks {
				present[b.Type] = true
			}
		}
	}

	c := defaults(src.Dev)
	if src.Test {
		const free = "127.0.0.1:0"
		c.Server.Listen = free
		c.Metrics.Listen = free
		c.Redis.Listen = free
		c.HTTP.Listen = free
		c.Logging.Level = "warn"
	}
	if src.Flags.StorageNode != "" {
		c.NodeID = coord.AutoNodeID // All machines have the same file.
	}
	address := top.file(c)
	d.stores(c, present, src, end)
	if src.Env != nil {
		d.environment(c, &address, src.Env)
	}
	d.flags(c, src.Flags)
	d.finish(c, address)
	c.checkPasswordFiles()
	d.exposed(c, src)
	d.ownNode(c, src.Flags)
	if len(d.faults) > 0 {
		d.faults.sort()
		return nil, d.faults
	}
	return c, nil
}

// stores handles a missing metadata or idempotency block: dev mode uses the embedded store, and other modes report a
// fault. The map present has the kinds of all blocks in the file, including blocks that could not be decoded.
func (d *decoder) stores(c *Config, present map[string]bool, src Source, end hcl.Range) {
	missing := func(what, detail string) {
		if src.Path == "" {
			d.reportSetting("configuration", what, detail)
			return
		}
		d.faults = append(d.faults, Fault{Range: end, Summary: what, Detail: detail})
	}
	if !present["metadata"] {
		if src.Dev {
			c.Metadata.SQLite = &sqlite.Options{}
		} else {
			missing("Missing metadata block",
				`Configure the store for tenants and nodes: metadata "postgres" { ... } or metadata "sqlite" { ... }.`)
		}
	}
	if !present["idempotency"] {
		if src.Dev {
			c.Idempotency.Badger = &badger.IdempotencyOptions{}
		} else {
			missing("Missing idempotency block",
				`Configure the store for idempotency keys: idempotency "cluster" {}, "redis" or "badger".`)
		}
	}
}

// finish computes derived settings, and reports mistakes that involve several settings.
func (d *decoder) finish(c *Config, address postgresAddress) {
	if c.Metadata.Postgres != nil {
		url, err := address.complete()
		if err != nil {
			d.reportSetting("environment DATABASE_*", "Cannot override the url", err.Error()+".")
		}
		c.Metadata.Postgres.URL = url
		c.Metadata.Postgres.Pool.Password = address.password
	}
	for _, store := range c.Idempotency.Blocks() {
		c.Gate.RecordsCount = c.Gate.RecordsCount || store.Cluster
	}
	if c.DataDir != "" {
		*c = *c.InDataDir(c.DataDir)
	}
	if sameListener(c.Server.Listen, c.Metrics.Listen) {
		summary := "Address used twice"
		detail := fmt.Sprintf("server.listen and metrics.listen are both %q.", c.Metrics.Listen)
		for _, m := range d.opened["metrics"] {
			if listen := m.attr("listen"); listen != nil {
				d.report(listen.Expr.Range(), summary, detail)
				return
			}
		}
		d.reportSetting("metrics.listen", summary, detail)
	}
}

// sameListener reports whether a and b are the same address. Port 0 is
// a different port each time.
func sameListener(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && portA != "0" && strings.EqualFold(hostA, hostB)
}

// InDataDir returns a copy of c that has dir as the data directory. Stores without a path get a path in dir.
func (c *Config) InDataDir(dir string) *Config {
	out := *c
	out.DataDir = dir
	if out.Metadata.SQLite != nil && out.Metadata.SQLite.Path == "" {
		out.Metadata.SQLite = &sqlite.Options{Path: filepath.Join(dir, "metadata.db")}
	}
	if previous := out.Idempotency.Previous; previous != nil {
		out.Idempotency.Previous = new(*previous)
	}
	for _, store := range out.Idempotency.Blocks() {
		if store.Badger != nil && store.Badger.Dir == "" {
			store.Badger = &badger.IdempotencyOptions{Dir: filepath.Join(dir, "idempotency")}
		}
	}
	return &out
}
