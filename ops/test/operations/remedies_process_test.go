//go:build ci || soak

package operations_test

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
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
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

// machine is an operator with a real coordinator, for the remedies that concern files, stores and the start.
type machine struct {
	operator
	*harness.Member
	cluster *harness.Cluster
}

func TestRemediesOfProcesses(t *testing.T) {
	for _, story := range processStories {
		t.Run(story.name, func(t *testing.T) {
			t.Parallel()
			m := &machine{operator: operator{t: t, remedy: story.remedy}}
			m.eventually = func(check func() error) { harness.Eventually(t, time.Minute, check) }
			m.command = m.cli
			story.play(m)
			m.finishes(verdict.GrowDisk) // The real disk may be nearly full.
			m.Restart()
			if got := m.runs("get", "cart"); got != "apples" {
				t.Errorf("got %q", got)
			}
		})
	}
}

var (
	secure = harness.Shape{Embedded: true, Idempotency: "cluster"}
	open   = harness.Shape{Embedded: true, Idempotency: "cluster", NoTLS: true, NoTokens: true}
)

// lastFifth is a -ttl that leaves less than a fifth of the lifetime, because certificates are backdated by an hour.
const lastFifth = "12m"

var processStories = []story[*machine]{
	{verdict.RenewCertificate, "an expired certificate is renewed", func(m *machine) {
		m.combined(secure)
		m.issue("-ttl", lastFifth, "host")
		m.found()
		m.reads(degraded, "host.pem expires")
		m.eventually(m.Logged("host.pem expires"))
		m.issue("-ttl", "1ns", "host")
		m.readsPage(m.Ops, failing, "host.pem expired")
		m.renew("host")
	}},
	{verdict.RenewCertificate, "the certificate of a node is renewed", func(m *machine) {
		m.foundWithNode(lastFifth)
		m.reads(degraded, "of node n1 expires")
		m.renew("node")
	}},
	{verdict.RenewAuthority, "the authority is renewed", func(m *machine) {
		m.combined(secure)
		m.shortenAuthority()
		m.issue("host")
		m.found()
		m.reads(degraded, "ca.pem expires")
		m.must(os.Remove(m.path("authority/ca.pem")))
		m.renew("host")
	}},
	{verdict.CorrectFile, "a certificate that would fail a start is taken back", func(m *machine) {
		m.combined(secure)
		m.found()
		m.must(os.Rename(m.path("host"), m.path("right")))
		m.issue("-role", "storage", "host")
		m.must(os.Rename(m.path("host/storage.pem"), m.path("host/host.pem")))
		m.must(os.Rename(m.path("host/storage-key.pem"), m.path("host/host-key.pem")))
		m.reads(degraded, "must be a server certificate")
		m.must(os.RemoveAll(m.path("host")))
		m.must(os.Rename(m.path("right"), m.path("host")))
	}},
	{verdict.CheckProvider, "an identity provider returns", func(m *machine) {
		m.combined(secure)
		m.found()
		provider := harness.StartProvider(m.t)
		provider.Down.Store(true)
		m.Issuers = provider.Block(`tenant_claim = "tenant_id"`)
		m.Restart()
		m.reads(failing, "status 502")
		provider.Down.Store(false)
	}},
	{verdict.RestoreAccess, "a node accepts new connections again", func(m *machine) {
		m.foundWithNode("8000h")
		m.issue("-ttl", "1ns", "node")
		m.reads(degraded, "New connections to node n1")
		m.runs("get", "cart")
		m.issue("node")
	}},
	{verdict.RestoreAccess, "rotated passwords are put into their files", func(m *machine) {
		m.foundWithStores()
		m.runs("put", "-idempotency-key", "i", "k", "v")
		m.cluster.Postgres.Administer(m.t, m.cluster.Database, "ALTER ROLE "+postgrestest.User+" PASSWORD 'new'")
		_, err := m.cluster.Redis.Do(m.t.Context(), "config", "set", "requirepass", "new")
		m.must(err)
		m.reads(degraded, "New connections to Postgres")
		m.reads(degraded, "New connections to Redis")
		m.writePasswords("new", "new")
	}},
	{verdict.CheckStore, "stores that stop or refuse are repaired", func(m *machine) {
		m.foundWithStores()
		m.cluster.Postgres.Stop(m.t)
		m.reads(degraded, "Postgres (metadata store) does not respond")
		m.writePasswords("wrong", "wrong")
		m.cluster.Postgres.Start(m.t)
		m.Restart()
		m.reads(degraded, "Postgres (metadata store) rejects the credentials")
		m.reads(degraded, "Redis (idempotency store) rejects the credentials")
		m.writePasswords(postgrestest.Password, harness.RedisPassword)
	}},
	{verdict.Secure, "an open coordinator is secured", func(m *machine) {
		m.combined(open)
		m.Config = "insecure = true"
		m.found()
		m.reads(degraded, "open to everybody")
		m.Config = ""
		m.cluster.Secure()
		m.Restart()
	}},
	{verdict.StartFirstNode, "the first node joins", func(m *machine) {
		m.separate(open)
		m.Start()
		m.reads(failing, "no storage nodes")
		harness.Start(m.t, harness.ServingLine, m.copies("storage",
			"ID", "n1", "HOST:PORT", "127.0.0.1:0", "DIRECTORY", m.path("n1"), "COORDINATOR", m.GRPC)...)
		m.fill()
	}},
	{verdict.StartFounders, "a silent founder starts", func(m *machine) {
		m.separate(open)
		node := m.cluster.AddNode("n1")
		m.Start()
		m.reads(failing, "not founded")
		node.Start()
		m.fill()
	}},
	{verdict.ReadLog, "the log explains a failed request", func(m *machine) {
		m.separate(open)
		node := m.cluster.AddNode("n1").Start()
		m.found()
		node.Terminate()
		m.command("status")
		m.command("get", "cart")
		node.Start()
		m.reads(degraded, "failed in the last")
		m.eventually(m.Logged("required replicas can be reached: n1"))
	}},
	{verdict.AwaitStart, "a coordinator waits for its predecessor", func(m *machine) {
		m.separate(open)
		m.Config = "storage { embedded = 1 }"
		m.found()
		predecessor := m.Process
		ops := harness.FreeAddress(m.t)
		m.Address = harness.FreeAddress(m.t)
		m.Flags = []string{"-ops-listen", ops}
		m.StartUntil(nil)
		m.readsPage(ops, degraded, "is starting")
		predecessor.Kill()
		m.AwaitServing()
	}},
}

func (m *machine) path(name string) string { return m.cluster.Path(name) }

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) write(name, text string) {
	m.must(os.WriteFile(m.path(name), []byte(text), 0o600))
}

func (m *machine) writePasswords(postgres, redis string) {
	m.write("postgres-password", postgres)
	m.write("redis-password", redis)
}

// cli runs a command in the test's process, because the operator repeats "status" many times.
func (m *machine) cli(args ...string) (stdout, stderr string, code int) {
	if args[0] != "certs" {
		args = append(args, "-addr", m.GRPC)
		if m.CA != "" {
			m.write("token", m.Token)
			args = append(args, "-ca", m.CA, "-token-file", m.path("token"))
		}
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

// combined prepares a cluster of one process with both roles.
func (m *machine) combined(shape harness.Shape) {
	m.cluster = harness.NewCluster(m.t, shape).Apart()
	m.Member = m.cluster.AddCombined("n1")
}

// separate prepares a cluster of one coordinator without a storage node.
func (m *machine) separate(shape harness.Shape) {
	m.cluster = harness.NewCluster(m.t, shape).Apart()
	m.Member = m.cluster.AddCoordinator("c")
}

// fill writes the key that must be there in the end.
func (m *machine) fill() {
	m.awaits(func(v verdict.Verdict) bool { return v.Severity() != failing })
	m.runs("tenant", "create", "-rf", "1", "default")
	m.runs("put", "cart", "apples")
}

func (m *machine) found() {
	m.Start()
	m.fill()
}

// foundWithNode gives the storage node a certificate of its own.
func (m *machine) foundWithNode(ttl string) {
	m.separate(secure)
	m.issue("-role", "storage", "-ttl", ttl, "node")
	node := m.cluster.AddNode("n1")
	node.Flags = []string{"-tls-cert", m.path("node/storage.pem"), "-tls-key", m.path("node/storage-key.pem")}
	node.Start()
	m.found()
}

func (m *machine) foundWithStores() {
	m.combined(harness.Shape{Idempotency: "redis"})
	address, err := url.Parse(m.cluster.Database)
	m.must(err)
	address.User = url.User(postgrestest.User)
	m.writePasswords(postgrestest.Password, harness.RedisPassword)
	m.Config = fmt.Sprintf(`
		metadata "postgres" {
			url           = %q
			password_file = %q
		}
		idempotency "redis" {
			address       = %q
			password_file = %q
		}`, address, m.path("postgres-password"), m.cluster.RedisAddress, m.path("redis-password"))
	m.found()
}

func (m *machine) issue(args ...string) {
	m.runs(append([]string{"certs", "-authority", m.path("authority"), "-out", m.path(".")}, args...)...)
}

func (m *machine) renew(host string) {
	m.runs(append(m.copies("certs", "DIRECTORY", m.path("authority"), "HOST...", host), "-out", m.path("."))...)
}

// shortenAuthority makes the authority expire tomorrow.
func (m *machine) shortenAuthority() {
	ca, err := tls.LoadX509KeyPair(m.path("authority/ca.pem"), m.path("authority/ca-key.pem"))
	m.must(err)
	ca.Leaf.NotBefore = time.Now().AddDate(-1, 0, 0)
	ca.Leaf.NotAfter = time.Now().AddDate(0, 0, 1)
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	m.must(err)
	m.write("authority/ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}
