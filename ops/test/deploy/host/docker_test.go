//go:build ci || soak

package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// section returns the text under a heading of deploy.md.
func section(t *testing.T, heading string) string {
	page := read(t, "../../../docs/operations/deploy.md")
	return find(t, page, `(?s)# `+heading+`\n(.*?)(?:\n#|\z)`)
}

// runArguments returns what the first "docker run" in a text passes to the program.
func runArguments(t *testing.T, text string) []string {
	return strings.Fields(find(t, text, `docker run .* pairdb-coordinator (.*)`))
}

// instruction returns the list that follows a pattern in the Dockerfile.
func instruction(t *testing.T, pattern string) (words []string) {
	must.Succeed(t, json.Unmarshal([]byte(find(t, read(t, deployDir+"Dockerfile"), pattern+` (\[.*)`)), &words))
	return words
}

// checkHealth runs the image's health check.
func (m *machine) checkHealth() error {
	check := m.start([]string{"COORDINATOR_OPS=http://" + m.ports["9090"]}, instruction(m.t, `^ +CMD`)[1:])
	if exitCode(check) != 0 {
		return errors.New(check.Output())
	}
	return nil
}

// startStores starts Postgres and Redis on 127.0.0.1, both with postgrestest.Password.
// It returns the variables for their ports and the database.
func startStores(t *testing.T) []string {
	postgres := must.Value(url.Parse(postgrestest.Start(t).Database(t)))(t)
	records := redistest.Start(t, redistest.Options{Password: postgrestest.Password})
	_, redis := harness.SplitAddress(t, records.Addr())
	return []string{
		"DATABASE_PORT=" + postgres.Port(), "DATABASE_NAME=" + postgres.Path[1:], fmt.Sprint("REDIS_PORT=", redis),
	}
}

func TestImageWithoutFileNamesACommandThatWorks(t *testing.T) {
	if _, err := os.Stat("/etc/pairdb"); err == nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("needs a machine without /etc/pairdb, which the program would read")
		}
		t.Skip("this machine has a configuration of its own")
	}
	given := append(startStores(t),
		"DATABASE_HOST=127.0.0.1", "REDIS_HOST=127.0.0.1", "REDIS_PASSWORD="+postgrestest.Password)
	refused := start(t, given, instruction(t, "^CMD"))
	if code := exitCode(refused); code != 1 || strings.Contains(refused.Output(), postgrestest.Password) {
		t.Fatalf("exit %d, want 1 and no password in the message", code)
	}
	for _, missing := range []string{"TLS", "- DATABASE_PASSWORD", "Storage nodes"} {
		must.Succeed(t, refused.Logged(missing)())
	}

	env := findAll(refused.Output(), ` -e (\S+)`)
	for i := range env {
		if !strings.Contains(env[i], "=") {
			env[i] += "=" + postgrestest.Password
		}
	}
	// The defaults are spelled out, so that the machine can replace them.
	defaults := strings.Fields("-listen 0.0.0.0:50051 -ops-listen 0.0.0.0:9090 -data /var/lib/pairdb")
	coordinator := newMachine(t)
	coordinator.start(env, append(runArguments(t, refused.Output()), defaults...))

	node := newMachine(t)
	node.names = append(node.names, "storage-1:7000", node.ports["7000"], "127.0.0.1:9090", node.ports["9090"],
		"coordinator:50051", coordinator.ports["50051"])
	node.start(nil, runArguments(t, find(t, section(t, "Without a configuration file"), `(.* storage -id .*)`)))

	client := harness.Endpoint{T: t, GRPC: coordinator.ports["50051"]}
	client.AwaitNodes(1, patience)
	putFirstKey(client, "1")
	harness.Eventually(t, patience, node.checkHealth)
}

func TestTrialServesAllFourPorts(t *testing.T) {
	trial := section(t, "Container")
	for _, port := range []string{"50051", "50080", "50379", "9090"} {
		find(t, trial, `(-p 127.0.0.1:`+port+`:`+port+`) `)
	}
	m := newMachine(t)
	harness.Eventually(t, patience, m.start(nil, runArguments(t, trial)).Logged("serving"))

	harness.Endpoint{T: t, GRPC: m.ports["50051"]}.Await("", "put", "greeting", "hello")
	for _, page := range []string{m.ports["50080"] + "/v1/tenants/default/keys/greeting", m.ports["9090"]} {
		if code, body := harness.HTTPGet(t, "http://"+page); code != http.StatusOK {
			t.Errorf("%s: %d %s", page, code, body)
		}
	}

	redis := must.Value(net.Dial("tcp", m.ports["50379"]))(t)
	defer redis.Close()
	must.Succeed(t, redis.SetDeadline(time.Now().Add(patience)))
	fmt.Fprint(redis, "GET greeting\r\nQUIT\r\n")
	find(t, string(must.Value(io.ReadAll(redis))(t)), "(hello)")
}

func TestFolderOfAHostIsHealthyInTheImage(t *testing.T) {
	commands := section(t, "A host's folder in a container")
	user := find(t, read(t, deployDir+"Dockerfile"), `^USER (.*)`)
	find(t, commands, `(chown -R `+user+` /etc/pairdb)$`)

	m := newMachine(t)
	m.installHost()
	host := m.start(nil, runArguments(t, commands))
	harness.Eventually(t, patience, m.checkHealth)

	host.Pause()
	if m.checkHealth() == nil {
		t.Error("a process that hangs is healthy")
	}
}

type composeService struct {
	Image, Command string
	Environment    map[string]string
	Volumes        []string
}

// startService starts a container of a Compose project in a directory. It adds the service's variables to env.
func (m *machine) startService(project string, s composeService, env []string) {
	for _, volume := range s.Volumes {
		if parts := strings.Split(volume, ":"); strings.HasPrefix(volume, "./") {
			m.install(filepath.Join(project, parts[0]), parts[1])
		}
	}
	for name, value := range s.Environment {
		env = append(env, name+"="+os.Expand(value, func(string) string { return postgrestest.Password }))
	}
	m.start(env, strings.Fields(s.Command))
}

func TestComposeFileRunsASecureCluster(t *testing.T) {
	project := t.TempDir()
	for _, name := range []string{"/compose.yaml", "/coordinator.hcl"} {
		harness.CopyFile(t, deployDir+"compose"+name, project+name)
	}
	commands := section(t, "Docker Compose")
	shell(t, project, strings.Join(findAll(commands, `^    (coordinator certs .*)`), "\n"))
	var file struct{ Services map[string]composeService }
	must.Succeed(t, yaml.Unmarshal([]byte(read(t, project+"/compose.yaml")), &file))

	containers := map[string]*machine{}
	var network []string
	for name, s := range file.Services {
		network = append(network, "_HOST="+name, "_HOST=127.0.0.1")
		if strings.HasPrefix(s.Image, "pairdb-coordinator") {
			find(t, strings.Join(s.Volumes, "\n"), `^(`+name+`:/var/lib/pairdb)$`)
			containers[name] = newMachine(t)
			network = append(network, name+":7000", containers[name].ports["7000"])
		}
	}
	stores := startStores(t)
	for name, m := range containers {
		m.names = append(m.names, network...)
		m.startService(project, file.Services[name], stores)
	}

	client := harness.Endpoint{
		T: t, GRPC: containers["coordinator-1"].ports["50051"], CA: project + "/authority/ca.pem",
		Token: shell(t, project, find(t, commands, `\$\((coordinator token .*)\)`)+" 2>/dev/null"),
	}
	client.AwaitNodes(3, patience)
	putFirstKey(client, "3")
	client.Via(containers["coordinator-2"].ports["50051"]).Await("hello", "get", "greeting")
	for _, m := range containers {
		harness.Eventually(t, patience, m.checkHealth)
	}
	client.Token = ""
	client.Expect(1, "UNAUTHENTICATED", "get", "greeting")
}

// putFirstKey creates a tenant, and writes with an idempotency key. So it needs both stores and the storage nodes.
func putFirstKey(client harness.Endpoint, replicas string) {
	harness.Eventually(client.T, patience, func() error {
		_, creation, _ := client.Command("tenant", "create", "-rf", replicas, "default")
		if _, failure, code := client.Command("put", "-idempotency-key", "first", "greeting", "hello"); code != 0 {
			return errors.New(creation + failure)
		}
		return nil
	})
}
