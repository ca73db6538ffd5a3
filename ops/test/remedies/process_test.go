//go:build ci || soak

package remedies

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func TestEveryRemedyIsFollowed(t *testing.T) {
	followed := map[verdict.Remedy]bool{}
	for _, s := range clusterStories {
		followed[s.remedy] = true
	}
	for _, s := range processStories {
		followed[s.remedy] = true
	}
	for r := verdict.NoRemedy + 1; r < verdict.EndOfRemedies; r++ {
		if !followed[r] {
			t.Errorf("no story follows the remedy %q", r.Template())
		}
	}
}

// machine runs a real coordinator, for the remedies that concern files, stores and the start.
type machine struct {
	operator
	*harness.Process
	dir   string
	args  []string // args start the coordinator.
	flags []string // flags are added to each client command.
}

func TestRemediesOfProcesses(t *testing.T) {
	for _, story := range processStories {
		t.Run(story.name, func(t *testing.T) {
			t.Parallel()
			m := &machine{dir: t.TempDir(), operator: operator{t: t, remedy: story.remedy}}
			m.eventually = func(check func() error) { harness.Eventually(t, time.Minute, check) }
			m.command = m.cli
			story.play(m)
			m.finishes(verdict.GrowDisk) // The real disk may be nearly full.
			m.restart()
			if got := m.runs("get", "cart"); got != "apples" {
				t.Errorf("got %q", got)
			}
		})
	}
}

const (
	local    = "metadata \"sqlite\" {}\nidempotency \"cluster\" {}\n"
	embedded = "storage { embedded = 1 }\n"
	hostTLS  = "tls {\n cert_file = \"DIR/host/host.pem\"\n key_file = \"DIR/host/host-key.pem\"\n"
	toNodes  = "storage {\n" + hostTLS + "ca_file = \"DIR/host/ca.pem\"\n}\n}\n"
	toUsers  = "server {\n" + hostTLS + "}\n}\n"
	tokens   = "auth {\n jwt {\n key \"pairdb\" {\n algorithm = \"EdDSA\"\n file = \"DIR/host/token.pem\"\n}\n}\n}\n"
)

var processStories = []story[*machine]{
	{verdict.RenewCertificate, "an expired certificate is renewed", func(m *machine) {
		m.issue("-ttl", "300h", "host")
		m.flags = []string{"-ca", m.path("host/ca.pem")}
		m.found(local + embedded + toUsers)
		m.reads(degraded, "host.pem expires")
		m.eventually(m.Logged("host.pem expires"))
		m.issue("-ttl", "1ns", "host")
		m.readsPage(m.Ops, failing, "host.pem expired")
		m.renew("host")
	}},
	{verdict.RenewCertificate, "the certificate of a node is renewed", func(m *machine) {
		m.foundWithNode("300h")
		m.reads(degraded, "of node n1 expires")
		m.renew("node")
	}},
	{verdict.RenewAuthority, "the authority is renewed", func(m *machine) {
		m.issue("host")
		m.shortenAuthority()
		m.issue("host")
		m.found(local+toNodes+block(harness.FreeAddress(m.t)), "-storage-node", "n1")
		m.reads(degraded, "ca.pem expires")
		m.must(os.Remove(m.path("authority/ca.pem")))
		m.renew("host")
	}},
	{verdict.CorrectFile, "a certificate that would fail a start is taken back", func(m *machine) {
		m.issue("host")
		m.found(local+toNodes+block(harness.FreeAddress(m.t)), "-storage-node", "n1")
		m.must(os.Rename(m.path("host"), m.path("right")))
		m.issue("-role", "storage", "host")
		m.must(os.Rename(m.path("host/storage.pem"), m.path("host/host.pem")))
		m.must(os.Rename(m.path("host/storage-key.pem"), m.path("host/host-key.pem")))
		m.reads(degraded, "must be a server certificate")
		m.must(os.RemoveAll(m.path("host")))
		m.must(os.Rename(m.path("right"), m.path("host")))
	}},
	{verdict.RestoreAccess, "a node accepts new connections again", func(m *machine) {
		m.foundWithNode("8000h")
		m.issue("-ttl", "1ns", "node")
		m.reads(degraded, "New connections to node n1")
		m.runs("get", "cart")
		m.issue("node")
	}},
	{verdict.RestoreAccess, "rotated passwords are put into their files", func(m *machine) {
		postgres, database, redis := m.foundWithStores()
		m.runs("put", "-idempotency-key", "i", "k", "v")
		postgres.Administer(m.t, database, "ALTER ROLE "+postgrestest.User+" PASSWORD 'new'")
		_, err := redis.Do(m.t.Context(), "config", "set", "requirepass", "new")
		m.must(err)
		m.reads(degraded, "New connections to Postgres")
		m.reads(degraded, "New connections to Redis")
		m.write("password", "new")
	}},
	{verdict.CheckStore, "stores that stop or refuse are repaired", func(m *machine) {
		postgres, _, _ := m.foundWithStores()
		postgres.Stop(m.t)
		m.reads(degraded, "Postgres (metadata store) does not respond")
		m.write("password", "wrong")
		postgres.Start(m.t)
		m.restart()
		m.reads(failing, "Postgres (metadata store) rejects the credentials")
		m.reads(failing, "Redis (idempotency store) rejects the credentials")
		m.write("password", postgrestest.Password)
	}},
	{verdict.Secure, "an open coordinator is secured", func(m *machine) {
		m.found(local + embedded + "insecure = true")
		m.reads(degraded, "open to everybody")
		m.issue("host")
		m.write("token", m.runs("token", "-authority", m.path("authority"),
			"-subject", "operator", "-role", "admin", "-tenant", "default"))
		m.flags = []string{"-ca", m.path("host/ca.pem"), "-token-file", m.path("token")}
		m.Terminate()
		m.start(local + embedded + toUsers + tokens)
	}},
	{verdict.StartFirstNode, "the first node joins", func(m *machine) {
		m.start(local)
		m.reads(failing, "no storage nodes")
		harness.Start(m.t, harness.ServingLine, m.copies("storage",
			"ID", "n1", "HOST:PORT", "127.0.0.1:0", "DIRECTORY", m.path("n1"), "COORDINATOR", m.GRPC)...)
		m.fill()
	}},
	{verdict.StartFounders, "a silent founder starts", func(m *machine) {
		address := harness.FreeAddress(m.t)
		m.start(local + block(address))
		m.reads(failing, "not founded")
		m.startNode(address)
		m.fill()
	}},
	{verdict.ReadLog, "the log explains a failed request", func(m *machine) {
		address := harness.FreeAddress(m.t)
		node := m.startNode(address)
		m.found(local + block(address))
		node.Terminate()
		m.command("status")
		m.command("get", "cart")
		m.startNode(address)
		m.reads(degraded, "failed in the last")
		m.eventually(m.Logged("required replicas can be reached: n1"))
	}},
	{verdict.AwaitStart, "a coordinator waits for its predecessor", func(m *machine) {
		m.found(local + embedded)
		predecessor, ops := m.Process, harness.FreeAddress(m.t)
		args := slices.Clone(m.args)
		args[slices.Index(args, "-ops-listen")+1] = ops
		m.Process = harness.Start(m.t, nil, args...)
		m.readsPage(ops, degraded, "is starting")
		predecessor.Kill()
		m.AwaitServing()
	}},
}

func block(address string) string {
	return fmt.Sprintf("storage_node \"n1\" { address = %q }\n", address)
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) write(name, text string) { m.must(os.WriteFile(m.path(name), []byte(text), 0o600)) }

func (m *machine) cli(args ...string) (stdout, stderr string, code int) {
	if args[0] != "certs" && args[0] != "token" {
		args = slices.Concat(args, m.flags, []string{"-addr", m.GRPC})
	}
	var out, said strings.Builder
	code = cli.Run(m.t.Context(), args, cli.Env{Stdout: &out, Stderr: &said})
	return out.String(), said.String(), code
}

// readsPage is like reads, for a coordinator that no client reaches.
func (m *machine) readsPage(ops string, severity verdict.Severity, text string) {
	m.eventually(func() error {
		response, err := http.Get("http://" + ops + "/health/ready")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var page struct{ Verdict verdict.Verdict }
		m.must(json.NewDecoder(response.Body).Decode(&page))
		if page.Verdict.Severity() != severity || !m.finds(page.Verdict, text) {
			return fmt.Errorf("the health page has %+v", page)
		}
		return nil
	})
}

func (m *machine) start(config string, flags ...string) {
	m.write("c.hcl", strings.ReplaceAll(config, "DIR", m.dir))
	m.args = append(flags, "-config", m.path("c.hcl"), "-data", m.path("data"), "-node-id", "c",
		"-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0")
	m.Process = harness.Start(m.t, harness.ServingLine, m.args...)
}

func (m *machine) restart() {
	m.Terminate()
	m.Process = harness.Start(m.t, harness.ServingLine, m.args...)
}

func (m *machine) startNode(address string, flags ...string) *harness.Process {
	args := []string{"storage", "-id", "n1", "-data", m.path("n1"), "-listen", address}
	return harness.Start(m.t, harness.ServingLine, append(args, flags...)...)
}

// fill writes the key that must be there in the end.
func (m *machine) fill() {
	m.awaits(func(v verdict.Verdict) bool { return v.Severity() != failing })
	m.runs("tenant", "create", "-rf", "1", "default")
	m.runs("put", "cart", "apples")
}

func (m *machine) found(config string, flags ...string) {
	m.start(config, flags...)
	m.fill()
}

func (m *machine) foundWithNode(ttl string) {
	m.issue("host")
	m.issue("-role", "storage", "-ttl", ttl, "node")
	node := m.startNode("127.0.0.1:0", "-tls-client-ca", m.path("node/ca.pem"),
		"-tls-cert", m.path("node/storage.pem"), "-tls-key", m.path("node/storage-key.pem"))
	m.found(local + toNodes + block(node.GRPC))
}

func (m *machine) foundWithStores() (postgres *postgrestest.Server, database string, redis *redistest.Server) {
	postgres = postgrestest.Start(m.t)
	database = postgres.Database(m.t)
	redis = redistest.Start(m.t, redistest.Options{Password: postgrestest.Password})
	address, err := url.Parse(database)
	m.must(err)
	address.User = url.User(postgrestest.User)
	m.write("password", postgrestest.Password)
	m.found(block(harness.FreeAddress(m.t))+fmt.Sprintf(`
		metadata "postgres" {
			url           = %q
			password_file = "DIR/password"
		}
		idempotency "redis" {
			address       = %q
			password_file = "DIR/password"
		}`, address, redis.Addr()), "-storage-node", "n1")
	return postgres, database, redis
}

func (m *machine) issue(args ...string) {
	m.runs(append([]string{"certs", "-authority", m.path("authority"), "-out", m.dir}, args...)...)
}

func (m *machine) renew(host string) {
	m.runs(append(m.copies("certs", "DIRECTORY", m.path("authority"), "HOST...", host), "-out", m.dir)...)
}

// shortenAuthority makes the authority expire tomorrow.
func (m *machine) shortenAuthority() {
	ca, err := tls.LoadX509KeyPair(m.path("authority/ca.pem"), m.path("authority/ca-key.pem"))
	m.must(err)
	ca.Leaf.NotAfter = time.Now().AddDate(0, 0, 1)
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	m.must(err)
	m.write("authority/ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}
