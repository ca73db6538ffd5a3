package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/rpc/entry"
)

const testdata = "../../testdata/config"

func environment(pairs ...string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		for i := 0; i < len(pairs); i += 2 {
			if pairs[i] == name {
				return pairs[i+1], true
			}
		}
		return "", false
	}
}

func mustParse(t *testing.T, src Source, text string) *Config {
	t.Helper()
	if src.Path == "" && text != "" {
		src.Path = "test.hcl"
	}
	c, err := parse(src, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustFail(t *testing.T, src Source, text string) Faults {
	t.Helper()
	if src.Path == "" && text != "" {
		src.Path = "test.hcl"
	}
	_, err := parse(src, []byte(text))
	var faults Faults
	if !errors.As(err, &faults) || len(faults) == 0 {
		t.Fatalf("error = %v, want faults", err)
	}
	return faults
}

const minimal = `
metadata "sqlite" {}
idempotency "badger" {}
`

// Each file in testdata/config/bad marks its faults with comments.
func TestBadFiles(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(testdata, "bad", "*.hcl"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files in testdata: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var want []string
			for i, line := range strings.Split(string(text), "\n") {
				_, faults, ok := strings.Cut(line, "# ERROR: ")
				if !ok {
					continue
				}
				for fault := range strings.SplitSeq(faults, " | ") {
					want = append(want, fmt.Sprintf("%d: %s", i+1, fault))
				}
			}
			_, err = Load(Source{Path: file})
			var faults Faults
			if !errors.As(err, &faults) {
				t.Fatalf("error = %v, want faults", err)
			}
			var got []string
			for _, f := range faults {
				got = append(got, fmt.Sprintf("%d: %s", f.Range.Start.Line, f.Summary))
				prefix := fmt.Sprintf("%s:%d,%d-", file, f.Range.Start.Line, f.Range.Start.Column)
				if !strings.HasPrefix(f.String(), prefix) {
					t.Errorf("%q does not begin with %q", f, prefix)
				}
				if !strings.Contains(f.String(), f.Summary+"; ") || f.Detail == "" {
					t.Errorf("%q has no detail", f)
				}
			}
			if !slices.IsSortedFunc(faults, func(a, b Fault) int { return a.Range.Start.Byte - b.Range.Start.Byte }) {
				t.Errorf("not in the order of the file: %v", got)
			}
			slices.Sort(want)
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("got:\n  %s\nwant:\n  %s", strings.Join(got, "\n  "), strings.Join(want, "\n  "))
			}
			for _, secret := range []string{"swordfish", "12345678"} {
				if strings.Contains(err.Error(), secret) {
					t.Errorf("a secret is shown:\n%v", err)
				}
			}
		})
	}
}

func TestFaultNamesPlaceAndShowsLine(t *testing.T) {
	got := mustFail(t, Source{Path: "coordinator.hcl"}, minimal+`server {
  read_timeout = 10
}
hash_ring {
  virtual_nodes = 0
}
`).Error()
	want := `coordinator.hcl:5,18-20: Duration needs a unit; Write it as "250ms" or "2s".
     5 | read_timeout = 10
coordinator.hcl:8,19-20: Virtual nodes must be between 1 and 4096; hash_ring.virtual_nodes is 0.
     8 | virtual_nodes = 0`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// Errors about unexpected attributes and blocks list the expected ones, at all levels.
func TestFaultReportsWhatIsExpected(t *testing.T) {
	for text, want := range map[string]string{
		`wrong = 1`: "Expected the attributes node_id, zone, data_dir, " +
			"insecure, allowed_hosts; the blocks server, redis, http, metadata,",
		`wrong {}`: "Expected the attributes node_id, zone, data_dir, " +
			"insecure, allowed_hosts; the blocks server, redis, http, metadata,",
		`server { wrong = 1 }`: "Expected the attributes listen, max_connections, " +
			"read_timeout, write_timeout, shutdown_timeout; the blocks tls.",
		"server {\ntls {\nwrong = 1\n}\n}": "Expected the attributes cert_file, key_file, " +
			"client_ca_file, client_names.",
		"server {\ntls {\nwrong {}\n}\n}": "Expected the attributes cert_file, key_file, " +
			"client_ca_file, client_names.",
		`storage_node "a" { wrong = 1 }`:                  "Expected the attributes address, virtual_nodes.",
		`metadata "sqlite" { wrong = 1 }`:                 "Expected the attributes path.",
		"metadata \"postgres\" {\ntls {\nwrong = 1\n}\n}": "Expected the attributes ca_file,",
		"idempotency \"badger\" {\nwrong {}\n}":           "Expected the attributes path, ttl.",
	} {
		faults := mustFail(t, Source{Path: "test.hcl", Dev: true}, text)
		at := slices.IndexFunc(faults, func(f Fault) bool { return strings.HasPrefix(f.Summary, "Unsupported") })
		if at < 0 || !strings.Contains(faults[at].Detail, want) {
			t.Errorf("%s: got %v, want %q", text, faults, want)
		}
	}
}

func TestFaultLinesHideSecrets(t *testing.T) {
	tests := map[string]string{
		"unquoted":      "metadata \"postgres\" {\n password = swordfish\n}",
		"number":        "metadata \"postgres\" {\n password = 77swordfish\n}",
		"interpolation": "metadata \"postgres\" {\n password = \"swordfish${x}swordfish\"\n}",
		"heredoc":       "metadata \"postgres\" {\n password = <<EOT\nswordfish${x}\nEOT\n}",
		"parentheses":   "metadata \"postgres\" {\n password = (\n[\"swordfish\"])\n}",
		"unclosed":      "metadata \"postgres\" {\n password = \"swordfish\n}\n",
		"one line":      "idempotency \"redis\" { password = [\"swordfish\"] }",
		"url":           "metadata \"postgres\" {\n url = \"mysql://a:swordfish@h/d\"\n}",
		"misspelt":      "metadata \"postgres\" {\n db_passwd = \"swordfish\"\n}",
		"escape":        "metadata \"postgres\" {\n password = \"swordfish\\q\"\n}",
	}
	for name, text := range tests {
		t.Run(name, func(t *testing.T) {
			if got := mustFail(t, Source{}, text).Error(); strings.Contains(got, "swordfish") {
				t.Errorf("the password is shown:\n%s", got)
			}
		})
	}
}

func TestGoodFiles(t *testing.T) {
	solo := defaults(false)
	solo.NodeID = "solo"
	solo.DataDir = "/data"
	solo.Metadata.SQLite = &sqlite.Options{Path: "/data/metadata.db"}
	solo.Idempotency = Idempotency{Badger: &badger.IdempotencyOptions{Dir: "/data/idempotency"}}
	solo.Engine.IdempotencyTTL = time.Hour
	solo.EmbeddedNodes = 3

	cluster := &Config{
		NodeID:   "coordinator-7",
		DataDir:  "/srv/pairdb",
		Insecure: true, Warnings: []string{"insecure = true: non-loopback addresses may lack TLS and tokens"},
		Server: Listener{Listen: "[::]:6000"}, MaxConnections: 2000,
		Metadata: Metadata{
			Postgres: &Postgres{URL: secret.New("postgresql://alice:s3cret@db-1:5433/meta?sslmode=require"),
				Pool: postgres.Options{MaxConnections: 5, MinConnections: 5, ConnMaxLifetime: time.Hour}},
		},
		Idempotency: Idempotency{
			Redis: &redis.Options{
				Addresses: []string{"cache:6380"}, Password: secret.New("hunter2"), DB: 3, MaxRetries: -1, PoolSize: 20,
			},
		},
		StorageNodes: []coord.StorageNode{
			{ID: "storage-1", Host: "10.0.0.1", Port: 7000, VirtualNodes: 64},
			{ID: "storage-2", Host: "storage-2.internal", Port: 7000, VirtualNodes: 300},
		},
		VirtualNodes: 64,
		Engine: engine.Options{
			TopologyInterval: 5 * time.Second, IdempotencyTTL: 48 * time.Hour,
			DefaultLevel: coord.All, WriteTimeout: time.Second, ReadTimeout: 500 * time.Millisecond, AwaitRepair: true,
			TenantTTL: 10 * time.Second, TenantCacheSize: 5,
			CopyRate: 1 << 20, CleanupDelay: 2 * time.Second, RepairInterval: time.Hour, HintLifetime: time.Hour,
			TombstoneGrace: 72 * time.Hour, ErasureDeadline: 48 * time.Hour,
		},
		Gate: entry.Options{
			ReadTimeout: 250 * time.Millisecond, WriteTimeout: 90 * time.Second, MaxMembers: 100,
			MaxValue: 10 << 20, MaxInFlight: 10_000, MaxHeldBytes: 512 << 20,
		},
		Metrics: Metrics{Enabled: false, Listen: ":0", Path: "/prometheus", PProf: true},
		Logging: logging.Options{Level: "warn", Format: "text"},
	}
	cluster.Engine.SetDefaults() // Some options have no setting.
	for file, want := range map[string]*Config{"sqlite-badger.hcl": solo, "cluster.hcl": cluster} {
		got, err := Load(Source{Path: filepath.Join(testdata, "good", file)})
		if err != nil {
			t.Errorf("%s: %v", file, err)
			continue
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", file, got, want)
		}
	}
}

// The defaults documented in coordinator.hcl are the real ones.
func TestDefaultFileIsTheDefaults(t *testing.T) {
	got, err := Load(Source{Path: "../../coordinator.hcl"})
	if err != nil {
		t.Fatal(err)
	}
	want := mustParse(t, Source{}, `
metadata "postgres" {}
idempotency "redis" {}
`)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("coordinator.hcl:\n got %+v\nwant %+v", got, want)
	}
	if url := got.Metadata.Postgres.URL.Reveal(); url != "postgres://coordinator@localhost:5432/pairdb_metadata" {
		t.Errorf("url = %s", url)
	}
}

// The commented examples in coordinator.hcl are valid, too: each block
// decodes without an error.
func TestCommentedExamplesDecode(t *testing.T) {
	text, err := os.ReadFile("../../coordinator.hcl")
	if err != nil {
		t.Fatal(err)
	}
	example := regexp.MustCompile(`^(\s*)# ?(\s*(?:[a-z_]+ += .*|[a-z_]+( "[^"]*")? \{|\}))$`)
	// Alternative stores and alternative ways to give an address remain comments.
	alternative := regexp.MustCompile(
		`^\s*# (metadata "sqlite"|idempotency "(badger|cluster)"|url|host|port|addresses)`)
	skipping := false
	var out []string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		if alternative.MatchString(line) {
			skipping = strings.HasSuffix(line, "{")
			continue
		}
		if skipping {
			skipping = line != "# }"
			continue
		}
		out = append(out, example.ReplaceAllString(line, "$1$2"))
	}
	mustParse(t, Source{}, strings.Join(out, "\n"))
}

func TestEverySettingIsDocumented(t *testing.T) {
	text, err := os.ReadFile("../../coordinator.hcl")
	if err != nil {
		t.Fatal(err)
	}
	documented := func(pattern string) bool {
		return regexp.MustCompile(`(?m)^[ #]*` + pattern).Match(text)
	}
	// The settings of a store depend on its label.
	for _, stores := range []string{
		`metadata "sqlite" {}` + "\n" + `idempotency "badger" {}`,
		`metadata "postgres" {}` + "\n" + `idempotency "cluster" {}`,
		`metadata "postgres" {}` + "\n" + `idempotency "redis" {}`,
	} {
		file, diags := hclsyntax.ParseConfig([]byte(stores), "test.hcl", hcl.InitialPos)
		if diags.HasErrors() {
			t.Fatal(diags)
		}
		for _, b := range declared(file.Body.(*hclsyntax.Body)) {
			for _, s := range b.schema.Attributes {
				if !documented(s.Name + ` += `) {
					t.Errorf("coordinator.hcl does not mention %s", b.qualify(s.Name))
				}
			}
			for _, s := range b.schema.Blocks {
				if !documented(s.Type + `( "[^"]+")? \{`) {
					t.Errorf("coordinator.hcl does not mention the block %s", b.qualify(s.Type))
				}
			}
		}
	}
}

// declared adds each kind of block that body lacks, at any depth, and returns all decoded blocks.
func declared(body *hclsyntax.Body) []*block {
	for {
		top := &block{decoder: &decoder{opened: map[string][]*block{}}, body: body}
		top.file(defaults(false))
		all := []*block{top}
		complete := true
		for _, found := range top.opened {
			all = append(all, found...)
		}
		for _, b := range all {
			for _, s := range b.schema.Blocks {
				if len(top.opened[b.qualify(s.Type)]) == 0 {
					complete = false
					b.body.Blocks = append(b.body.Blocks, &hclsyntax.Block{
						Type:        s.Type,
						Labels:      s.LabelNames,
						LabelRanges: make([]hcl.Range, len(s.LabelNames)),
						Body:        new(hclsyntax.Body),
					})
				}
			}
		}
		if complete {
			return all
		}
	}
}

// The records of the previous store were written under that store's ttl, and retries rely on them for as long.
func TestLongerTTLAppliesWhileTheStoreIsChanged(t *testing.T) {
	for _, test := range []struct {
		next, previous string
		want           time.Duration
	}{
		{`ttl = "1h"`, ``, coord.DefaultIdempotencyTTL},
		{`ttl = "1h"`, `ttl = "2h"`, 2 * time.Hour},
		{`ttl = "3h"`, `ttl = "2h"`, 3 * time.Hour},
		{``, `ttl = "48h"`, 48 * time.Hour},
		{``, `ttl = "2h"`, coord.DefaultIdempotencyTTL},
	} {
		text := fmt.Sprintf("metadata \"sqlite\" {}\nidempotency \"cluster\" { %s }\n"+
			"previous_idempotency \"badger\" { %s }\n", test.next, test.previous)
		if got := mustParse(t, Source{}, text).Engine.IdempotencyTTL; got != test.want {
			t.Errorf("the TTL is %v, want %v, with\n%s", got, test.want, text)
		}
	}
}

func TestPostgresTLS(t *testing.T) {
	c := mustParse(t, Source{Env: environment("DATABASE_PASSWORD", "s3cret")}, `
metadata "postgres" {
  host = "db"
  tls {
    ca_file   = "/ca.pem"
    cert_file = "/c.pem"
    key_file  = "/k.pem"
  }
}
idempotency "cluster" {}
`)
	const parameters = "?sslcert=%2Fc.pem&sslkey=%2Fk.pem&sslmode=verify-full&sslrootcert=%2Fca.pem"
	const want = "postgres://coordinator@db:5432/pairdb_metadata" + parameters
	if got := c.Metadata.Postgres.URL.Reveal(); got != want {
		t.Errorf("url is %s, want %s", got, want)
	}
	mustFail(t, Source{}, `
metadata "postgres" {
  url = "postgres://db/pairdb?sslmode=disable"
  tls {}
}
idempotency "cluster" {}
`)
}

func TestPrecedence(t *testing.T) {
	const file = minimal + `
node_id = "file"
logging {
  level = "warn"
}
`
	env := environment("COORDINATOR_NODE_ID", "env", "LOG_LEVEL", "debug")
	flags := Flags{
		NodeID: "flag", LogLevel: "error", Listen: "127.0.0.1:0", OpsListen: ":1", LogFormat: "text", DataDir: "/d",
	}
	tests := []struct {
		name         string
		src          Source
		text         string
		nodeID, logs string
	}{
		{"defaults", Source{}, minimal, "coordinator-1", "info"},
		{"file", Source{}, file, "file", "warn"},
		{"environment", Source{Env: env}, file, "env", "debug"},
		{"flags", Source{Env: env, Flags: flags}, file, "flag", "error"},
		{
			"empty variables are unset", Source{Env: environment("LOG_LEVEL", "", "COORDINATOR_NODE_ID", "")},
			file, "file", "warn",
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			c := mustParse(t, test.src, test.text)
			if c.NodeID != test.nodeID || c.Logging.Level != test.logs {
				t.Errorf("node_id %q, level %q, want %q, %q", c.NodeID, c.Logging.Level, test.nodeID, test.logs)
			}
		})
	}
	c := mustParse(t, Source{Flags: flags}, file)
	if c.Server.Listen != flags.Listen || c.Metrics.Listen != flags.OpsListen ||
		c.Logging.Format != flags.LogFormat || c.DataDir != flags.DataDir {
		t.Errorf("flags are not in %+v", c)
	}
}

func TestEnvironmentOverridesStores(t *testing.T) {
	env := environment("DATABASE_HOST", "db", "DATABASE_PORT", "5433", "DATABASE_NAME", "n", "DATABASE_USER", "u",
		"DATABASE_PASSWORD", "p@ss/word", "REDIS_HOST", "cache", "REDIS_PORT", "6380", "REDIS_PASSWORD", "r")
	tests := []struct{ name, metadata, env, want string }{
		{"parts", `host = "h"`, "all", "postgres://u@db:5433/n"},
		{
			"url", `url = "postgres://a:b@h:1/d?sslmode=require"`, "all",
			"postgres://a:b@h:1/d?sslmode=require&host=db&port=5433&dbname=n&user=u",
		},
		{"url, password alone", `url = "postgres://a@h1:1,h2:2/d"`, "password", "postgres://a@h1:1,h2:2/d"},
		{
			"url and tls", `url = "postgres://h/d?options=-c%20a%3Db+c"` + "\n" + `tls { ca_file = "/my ca+1" }`, "",
			"postgres://h/d?options=-c%20a%3Db+c&sslmode=verify-full&sslrootcert=%2Fmy%20ca%2B1",
		},
		{"url, no environment", `url = "postgres://a:b@h1:1,h2:2/d"`, "", "postgres://a:b@h1:1,h2:2/d"},
		{
			"unix socket", `host = "/run/postgresql"`, "",
			"postgres://coordinator@/pairdb_metadata?host=%2Frun%2Fpostgresql&port=5432",
		},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			src := Source{}
			switch test.env {
			case "all":
				src.Env = env
			case "password":
				src.Env = environment("DATABASE_PASSWORD", "s")
			}
			c := mustParse(t, src, "metadata \"postgres\" {\n"+test.metadata+"\n}\nidempotency \"redis\" {}\n")
			if got := c.Metadata.Postgres.URL.Reveal(); got != test.want {
				t.Errorf("url = %s, want %s", got, test.want)
			}
			want := map[string]string{"all": "p@ss/word", "password": "s"}[test.env]
			if got := c.Metadata.Postgres.Options().Password.Reveal(); got != want {
				t.Errorf("password = %s, want %s", got, want)
			}
			if test.env == "all" {
				if r := c.Idempotency.Redis; r.Addresses[0] != "cache:6380" || r.Password.Reveal() != "r" {
					t.Errorf("redis = %s, %s", r.Addresses[0], r.Password.Reveal())
				}
			}
		})
	}
}

func TestEnvironmentAndFlagFaults(t *testing.T) {
	faults := mustFail(t, Source{
		Env:   environment("DATABASE_PORT", "0", "LOG_LEVEL", "loud", "REDIS_PORT", "x"),
		Flags: Flags{Listen: "nowhere", LogFormat: "xml"},
	}, "metadata \"postgres\" {}\nidempotency \"redis\" { pool_size = 0 }\n")
	got := faults.Error()
	for _, want := range []string{
		`test.hcl:2,35-36: Pool size must be between 1 and 100000; idempotency.pool_size is 0.`,
		`environment DATABASE_PORT: Invalid value; It is "0": want a port between 1 and 65535.`,
		`environment LOG_LEVEL: Invalid value; It is "loud": want trace, debug, info, warn or error.`,
		`environment REDIS_PORT: Invalid value; It is "x": want a port between 1 and 65535.`,
		`flag -listen: Invalid value; It is "nowhere": want HOST:PORT, as in "10.0.0.5:50051".`,
		`flag -log-format: Invalid value; It is "xml": want json or text.`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing: %s", want)
		}
	}
	if faults[0].Setting != "" {
		t.Errorf("the file's faults come first, got %v", faults[0])
	}
	if t.Failed() {
		t.Log(got)
	}
}

func TestVariablesWithoutEffectAreWarnedAbout(t *testing.T) {
	c := mustParse(t, Source{Env: environment("DATABASE_HOST", "db", "REDIS_PASSWORD", "secret")}, minimal)
	if len(c.Warnings) != 2 || !strings.HasPrefix(c.Warnings[0], "DATABASE_HOST ") ||
		strings.Contains(strings.Join(c.Warnings, ""), "secret") {
		t.Errorf("warnings = %q", c.Warnings)
	}
}

func TestDevNeedsNothing(t *testing.T) {
	c := mustParse(t, Source{Dev: true}, "")
	if c.NodeID != "coordinator-1" || c.Server.Listen != "127.0.0.1:50051" || c.Metrics.Listen != "127.0.0.1:9090" ||
		c.EmbeddedNodes != 3 || c.Logging.Format != "text" || c.DataDir != "" {
		t.Errorf("dev = %+v", c)
	}
	in := c.InDataDir("/d")
	if in.DataDir != "/d" || in.Metadata.SQLite.Path != "/d/metadata.db" ||
		in.Idempotency.Badger.Dir != "/d/idempotency" {
		t.Errorf("in data dir = %+v", in)
	}
	if c.DataDir != "" || c.Metadata.SQLite.Path != "" {
		t.Error("InDataDir changed its receiver")
	}
	faults := mustFail(t, Source{}, "")
	if len(faults) != 2 {
		t.Errorf("without dev and file: %v", faults)
	}
}

func TestUnreadableFiles(t *testing.T) {
	if _, err := Load(Source{Path: filepath.Join(t.TempDir(), "absent.hcl")}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("absent: %v", err)
	}
	big := filepath.Join(t.TempDir(), "big.hcl")
	if err := os.WriteFile(big, make([]byte, maxFileBytes+1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(Source{Path: big}); err == nil || !strings.Contains(err.Error(), "more than 1048576 bytes") {
		t.Errorf("big: %v", err)
	}
}

func FuzzParse(f *testing.F) {
	files, err := filepath.Glob(filepath.Join(testdata, "*", "*.hcl"))
	if err != nil {
		f.Fatal(err)
	}
	for _, file := range append(files, "../../coordinator.hcl") {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := parse(Source{Path: "fuzz.hcl", Env: environment("DATABASE_HOST", "h", "REDIS_PORT", "1")}, text)
		if (c == nil) == (err == nil) {
			t.Fatalf("config %v, error %v", c, err)
		}
		if err != nil && err.Error() == "" {
			t.Fatal("an error that says nothing")
		}
	})
}
