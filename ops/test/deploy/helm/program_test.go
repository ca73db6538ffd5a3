package helm

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// running is the release db, whose pods run as processes. It has the tenant shop.
type running struct {
	*kubelet
	values    string
	stores    harness.Stores
	admin     harness.Endpoint // the Service
	tokenFile string           // of the administrator
}

// The program accepts what the chart gives it, and Helm takes no node away that holds data.
func testRealProgram(n *namespace) {
	r := startRelease(n, separate, 4, "coordinator: {minReplicas: 1}")
	r.admin.Run("put", "-tenant", "shop", "cart", "apples")
	if log := r.first("coordinator").Output(); strings.Contains(log, "has no effect") {
		n.t.Errorf("the coordinator says:\n%s", log)
	}
	r.checkExpiries()

	// Revision 2 is refused, and 3 is made after the node has been removed.
	smaller := func() error { return r.upgrade("--set", "storage.replicas=3") }
	r.expectCheck(smaller, false)
	r.admin.Run("node", "scale-down", "db-storage", "3")
	r.expectCheck(smaller, true)
	r.awaitNodes(3)

	// A rollback adds the node again, so that a second one must not take it away.
	rollback := func(revision string) func() error {
		return func() error { return r.helm("rollback", "db", revision) }
	}
	r.expectCheck(rollback("1"), true)
	r.awaitNodes(4)
	r.expectCheck(rollback("3"), false)
	// Helm leaves a refused rollback pending, and accepts no upgrade until another rollback has succeeded.
	must.Succeed(n.t, r.helm("rollback", "db", "4"))

	r.expectMistakeRefused()
	r.backUp()
	if !strings.Contains(r.lastJobLog, ": valid") {
		n.t.Errorf("an upgrade that takes no pod away has asked a coordinator: %s", r.lastJobLog)
	}

	// A new coordinator has an empty disk, and still starts without Postgres.
	r.stores.Postgres.Stop(n.t)
	r.evict(r.pods("db", "coordinator", 1))
	r.awaitReady("coordinator", 1)
	r.admin.Await("apples", "get", "-tenant", "shop", "cart")
}

// startRelease installs the chart, with a machine for each storage node.
func startRelease(n *namespace, shape string, nodes int, values string) *running {
	r := &running{kubelet: newKubelet(n), stores: harness.StartStores(n.t, harness.Shape{Idempotency: "redis"})}
	for range nodes {
		r.addMachine()
	}
	database, err := url.Parse(r.stores.Database)
	must.Succeed(n.t, err)
	password, _ := database.User.Password()
	r.createSecrets(shape, password)

	redisHost, redisPort := harness.SplitAddress(n.t, r.stores.RedisAddress)
	r.values = shape + values + fmt.Sprintf(`
env: {DATABASE_HOST: %q, DATABASE_PORT: %s, DATABASE_NAME: %q, DATABASE_USER: %q, REDIS_HOST: %q, REDIS_PORT: %d}`,
		database.Hostname(), database.Port(), database.Path[1:], database.User.Username(), redisHost, redisPort)
	r.values += fmt.Sprintf(`
extraConfig: %[1]q
pods: {tolerations: [{key: %[2]s, operator: Exists}]}
storage: {replicas: %[3]d, storageClass: %[2]s, args: [-memory=1GiB]}`, harness.QuickMaintenance, n.name, nodes)
	must.Succeed(n.t, r.upgrade())

	r.network.services = fetch[corev1.ServiceList](n, "services").Items
	r.admin.GRPC = r.network.service("db-coordinator:50051").Address
	r.awaitNodes(nodes)
	r.admin.Run("tenant", "create", "shop")
	return r
}

// createSecrets follows kubernetes.md, and makes the certificates as values.yaml says.
func (r *running) createSecrets(shape, password string) {
	dir := r.t.TempDir()
	issue := func(args ...string) string {
		out, said, code := harness.RunCommand(r.t, nil, append(args, "-authority", filepath.Join(dir, "authority"))...)
		if code != 0 {
			r.t.Fatal(said)
		}
		return strings.TrimSpace(out)
	}
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		must.Succeed(r.t, err)
		return string(text)
	}

	role := "storage"
	if shape == combined {
		role = "host"
	}
	issue("certs", "-out", dir, "-role", "host", "db-coordinator")
	issue("certs", "-out", dir, "-role", role, "db-storage,*.db-storage."+r.name+".svc")
	for name, file := range map[string]string{
		"server": "db-coordinator/host", "coordinator": "db-coordinator/host", "storage": "db-storage/" + role,
	} {
		r.createSecret("db-"+name+"-tls", map[string]string{
			"ca.crt": read("authority/ca.pem"), "tls.crt": read(file + ".pem"), "tls.key": read(file + "-key.pem"),
		})
	}

	secret := map[string]string{
		"token.pem":         read("authority/token.pem"),
		"DATABASE_PASSWORD": password, "REDIS_PASSWORD": harness.RedisPassword,
	}
	for _, role := range []string{"storage", "backup", "monitor"} {
		secret[role+".token"] = issue("token", "-subject", role, "-role", role, "-ttl", "480h")
	}
	r.createSecret("db", secret)

	token := issue("token", "-subject", "admin", "-role", "admin", "-tenant", "*", "-ttl", "240h")
	r.admin = harness.Endpoint{T: r.t, CA: filepath.Join(dir, "authority/ca.pem"), Token: token}
	r.tokenFile = filepath.Join(dir, "admin.token")
	must.Succeed(r.t, os.WriteFile(r.tokenFile, []byte(token), 0o600))
}

func (n *namespace) createSecret(name string, data map[string]string) {
	text, err := json.Marshal(corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: data})
	must.Succeed(n.t, err)
	n.create(n.t, n.path("secrets"), string(text))
}

// helm calls Helm, and runs the pods of its hooks.
func (r *running) helm(args ...string) error {
	r.t.Helper()
	done := make(chan error, 1)
	go func() { done <- r.namespace.helm(r.values, args...) }()
	r.await(func() error {
		if len(done) == 0 {
			return fmt.Errorf("helm %q has not ended", args)
		}
		return nil
	})
	return <-done
}

func (r *running) upgrade(args ...string) error {
	r.t.Helper()
	return r.helm(append([]string{"upgrade", "--install", "db", chart, "--values", "-"}, args...)...)
}

func (r *running) awaitNodes(count int) {
	r.t.Helper()
	r.awaitReady("storage", count)
	r.await(func() error {
		if out, said, _ := r.admin.Command("node", "list"); strings.Count(out, " active ") != count {
			return fmt.Errorf("want %d active nodes:\n%s%s", count, out, said)
		}
		return nil
	})
}

// expectCheck calls Helm to change the number of nodes. If the check before a scale-down fails, that number must stay.
func (r *running) expectCheck(helm func() error, passes bool) {
	r.t.Helper()
	replicas := func() int32 {
		return *fetch[appsv1.StatefulSet](r.namespace, "apps:statefulsets/db-storage").Spec.Replicas
	}
	before := replicas()
	if err := helm(); (err == nil) != passes || (replicas() != before) != passes {
		r.t.Fatalf("from %d to %d replicas: %v\n%s", before, replicas(), err, r.lastJobLog)
	}
	if !passes && !strings.Contains(r.lastJobLog, "first run: coordinator node scale-down db-storage 3") {
		r.t.Errorf("the check says: %s", r.lastJobLog)
	}
}

// expectMistakeRefused checks that an upgrade with a typing mistake fails, and leaves the pods their configuration.
func (r *running) expectMistakeRefused() {
	r.t.Helper()
	version := func() string {
		return fetch[corev1.ConfigMap](r.namespace, "configmaps/db-coordinator").ResourceVersion
	}
	before := version()
	err := r.upgrade("--set-string", "extraConfig=limits { max_held_byte = 5 }")
	if err == nil || version() != before || !strings.Contains(r.lastJobLog, "max_held_byte") {
		r.t.Fatalf("the ConfigMap went from version %s to %s: %v\n%s", before, version(), err, r.lastJobLog)
	}
}

// checkExpiries compares the metrics with the tokens and certificates that startRelease has made.
func (r *running) checkExpiries() {
	const day = 24 * time.Hour
	coordinator := r.first("coordinator")
	storage := r.first("storage")
	for _, want := range []struct {
		of     *harness.Process
		sample string
		left   time.Duration
	}{
		{coordinator, `coordinator_token_expiry_time_seconds{role="admin",subject="admin",tenant="\*"}`, 10 * day},
		{coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/server.pem"}`, 365 * day},
		{coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/coordinator.pem"}`, 365 * day},
		{coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/ca.pem"}`, 3650 * day},
		{storage, `storage_token_expiry_time_seconds`, 20 * day},
		{storage, `storage_certificate_expiry_time_seconds{file=".*/storage.pem"}`, 365 * day},
		{storage, `storage_certificate_expiry_time_seconds{file=".*/ca.pem"}`, 3650 * day},
	} {
		_, page := harness.HTTPGetAs(r.t, r.admin.Token, "http://"+want.of.Ops+"/metrics")
		found := regexp.MustCompile(`(?m)^`+want.sample+` (\S+)$`).FindAllStringSubmatch(page, -1)
		if len(found) != 1 {
			r.t.Errorf("%s has the samples %q", want.sample, found)
			continue
		}
		at, err := strconv.ParseFloat(found[0][1], 64)
		if err != nil || time.Until(time.Unix(int64(at), 0)).Round(day) != want.left {
			r.t.Errorf("got %s, want it in %v", found[0][0], want.left)
		}
	}
}
