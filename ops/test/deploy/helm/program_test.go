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

// running is the release db, whose pods run as processes.
type running struct {
	*machine
	values      string
	coordinator *harness.Process
	storage     []*harness.Process
	admin       []string // flags of the command line
}

// The program accepts what the chart gives it, and Helm takes no node away that holds data.
func testRealProgram(n *namespace) {
	r := startRelease(n)
	r.operate("tenant", "create", "shop")
	r.operate("put", "-tenant", "shop", "cart", "apples")
	r.checkExpiries()
	r.backUp()

	// Revision 2 is refused, and 3 is made after the node has been removed.
	smaller := func() error { return r.upgrade("db", r.values, "--set", "storage.replicas=3") }
	r.expectCheck(smaller, false)
	r.operate("node", "scale-down", "db-storage", "3")
	r.expectCheck(smaller, true)
	r.storage[3].Terminate()

	// A rollback adds the node again, so that a second one must not take it away.
	rollback := func(revision string) func() error {
		return func() error { return r.helm("", "rollback", "db", revision) }
	}
	r.expectCheck(rollback("1"), true)
	pod := r.pods("db", "storage", 4)[3]
	r.ready(pod, r.serve(pod))
	r.awaitNodes(4)
	r.expectCheck(rollback("3"), false)
	if got := r.operate("get", "-tenant", "shop", "cart"); !strings.Contains(got, "apples") {
		n.t.Errorf("got %q", got)
	}
}

func startRelease(n *namespace) *running {
	t := n.t
	stores := harness.StartStores(t, harness.Shape{Idempotency: "redis"})
	cert := harness.MakeCerts(t)
	database, err := url.Parse(stores.Database)
	must.Succeed(t, err)
	password, _ := database.User.Password()
	redisHost, redisPort := harness.SplitAddress(t, stores.Redis.Addr())
	read := func(name string) string {
		text, err := os.ReadFile(cert(name))
		must.Succeed(t, err)
		return string(text)
	}
	token := func(args ...string) string {
		out, said, code := harness.RunCommand(t, nil,
			append([]string{"token", "-dev", filepath.Dir(cert("ca"))}, args...)...)
		if code != 0 {
			t.Fatal(said)
		}
		return out
	}
	admin := token("-role", "admin", "-tenant", "*", "-ttl", "240h")
	file := filepath.Join(t.TempDir(), "admin.token")
	must.Succeed(t, os.WriteFile(file, []byte(admin), 0o600))
	n.createSecret("db", map[string]string{
		"token.pem": read("token"), "storage.token": token("-role", "storage", "-ttl", "480h"),
		"backup.token": token("-role", "backup"), "monitor.token": token("-role", "monitor"),
		"DATABASE_PASSWORD": password, "REDIS_PASSWORD": harness.RedisPassword,
	})
	for _, name := range []string{"server", "coordinator", "storage"} { // as cert-manager would
		n.createSecret("db-"+name+"-tls", map[string]string{
			"ca.crt": read("ca"), "tls.crt": read(name), "tls.key": read(name + "-key"),
		})
	}

	r := &running{machine: &machine{n, map[string]string{}, map[string]string{}}, values: fmt.Sprintf(`
env: {DATABASE_HOST: %q, DATABASE_PORT: %s, DATABASE_NAME: %q, DATABASE_USER: %q, REDIS_HOST: %q, REDIS_PORT: %d}
extraConfig: %q
coordinator: {minReplicas: 1}
storage: {replicas: 4, args: [-sync=false, -memory=256MiB]}`,
		database.Hostname(), database.Port(), database.Path[1:], database.User.Username(), redisHost, redisPort,
		harness.QuickMaintenance)}
	r.values += n.startBucket()
	must.Succeed(t, n.upgrade("db", r.values))
	coordinator := n.pods("db", "coordinator", 1)[0]
	nodes := n.pods("db", "storage", 4)
	r.coordinator = r.serve(coordinator)
	if r.coordinator.Redis == "" || r.coordinator.HTTP == "" ||
		strings.Contains(r.coordinator.Output(), "has no effect") {
		t.Errorf("the coordinator says:\n%s", r.coordinator.Output())
	}
	r.admin = []string{"-ca", cert("ca"), "-token-file", file}
	for _, pod := range nodes {
		r.storage = append(r.storage, r.serve(pod))
	}
	for i, pod := range nodes {
		r.ready(pod, r.storage[i])
	}
	r.ready(coordinator, r.coordinator)
	r.awaitNodes(4)
	return r
}

func (n *namespace) createSecret(name string, data map[string]string) {
	text, err := json.Marshal(corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, StringData: data})
	must.Succeed(n.t, err)
	n.create(n.t, n.path("secrets"), string(text))
}

// operate runs a command as an administrator.
func (r *running) operate(args ...string) string {
	r.t.Helper()
	return r.coordinator.Run(append(args, r.admin...)...)
}

func (r *running) awaitNodes(count int) {
	r.t.Helper()
	eventually(r.t, func() error {
		if out := r.operate("node", "list"); strings.Count(out, " active ") != count {
			return fmt.Errorf("want %d active nodes:\n%s", count, out)
		}
		return nil
	})
}

// expectCheck calls Helm, and runs the pod of its hook. If that fails, nothing may change.
func (r *running) expectCheck(helm func() error, passes bool) {
	r.t.Helper()
	replicas := func() int32 {
		return *fetch[appsv1.StatefulSet](r.namespace, "apps:statefulsets/db-storage").Spec.Replicas
	}
	before := replicas()
	nodes := strings.Count(r.operate("node", "list"), " active ")
	done := make(chan error, 1)
	go func() { done <- helm() }()
	out, err := r.finish(r.pods("db", "scale-down-check", 1,
		func(pod corev1.Pod) bool { return pod.Status.Phase == corev1.PodPending })[0])
	if (err == nil) != passes ||
		(!passes && !strings.Contains(out, "first run: coordinator node scale-down db-storage 3")) {
		r.t.Errorf("the check: %v\n%s", err, out)
	}
	if err := <-done; (err == nil) != passes || (replicas() != before) != passes {
		r.t.Fatalf("from %d to %d replicas: %v", before, replicas(), err)
	}
	r.awaitNodes(nodes)
}

// checkExpiries compares the metrics with the tokens and certificates that startRelease has made.
func (r *running) checkExpiries() {
	const day = 24 * time.Hour
	for _, want := range []struct {
		of     *harness.Process
		sample string
		left   time.Duration
	}{
		{r.coordinator, `coordinator_token_expiry_time_seconds{role="admin",subject="dev",tenant="\*"}`, 10 * day},
		{r.coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/server.pem"}`, 365 * day},
		{r.coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/coordinator.pem"}`, 365 * day},
		{r.coordinator, `coordinator_certificate_expiry_time_seconds{file=".*/ca.pem"}`, 365 * day},
		{r.storage[0], `storage_token_expiry_time_seconds`, 20 * day},
		{r.storage[0], `storage_certificate_expiry_time_seconds{file=".*/storage.pem"}`, 365 * day},
		{r.storage[0], `storage_certificate_expiry_time_seconds{file=".*/ca.pem"}`, 365 * day},
	} {
		_, page := harness.HTTPGet(r.t, "http://"+want.of.Ops+"/metrics")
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
