package helm

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// patience limits every wait. It allows for a machine that also runs other tests.
const patience = 2 * time.Minute

// definitions are the custom resources that the chart uses, as files of Go modules.
var definitions = map[string][]string{
	"github.com/cert-manager/cert-manager": {
		"deploy/crds/cert-manager.io_certificates.yaml", "deploy/crds/cert-manager.io_issuers.yaml",
	},
	"github.com/prometheus-operator/prometheus-operator@v0.92.1": {
		"example/prometheus-operator-crd/monitoring.coreos.com_servicemonitors.yaml",
		"example/prometheus-operator-crd/monitoring.coreos.com_prometheusrules.yaml",
	},
}

// controlPlane is etcd, the API server, the controllers and the scheduler.
type controlPlane struct {
	url, token string
	kubeconfig string // a file
	client     *http.Client
	cert       func(name string) string
	apiServer  *harness.Process
}

func start(t *testing.T, program string, args ...string) *harness.Process {
	return harness.StartProgram(t, program, func(*harness.Process, string) bool { return true }, args...)
}

// startAPIServer starts only etcd and the API server.
func startAPIServer(t *testing.T) *controlPlane {
	need(t, "etcd", "etcd")
	need(t, "kube-apiserver", "kubernetes-server")
	dir := t.TempDir()
	cert := harness.MakeCerts(t)
	etcd := "http://" + harness.FreeAddress(t)
	peer := "http://" + harness.FreeAddress(t)
	address := harness.FreeAddress(t)
	c := &controlPlane{url: "https://" + address, token: rand.Text(), kubeconfig: filepath.Join(dir, "kubeconfig")}

	ca, err := os.ReadFile(cert("ca"))
	must.Succeed(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c.client = &http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "tokens"), []byte(c.token+",admin,admin,system:masters\n"), 0o600))
	must.Succeed(t, os.WriteFile(c.kubeconfig, fmt.Appendf(nil, `
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test`, c.url, cert("ca"), c.token), 0o600))

	c.cert = cert
	start(t, "etcd", "--unsafe-no-fsync", "--data-dir="+filepath.Join(dir, "etcd"),
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
	_, port := harness.SplitAddress(t, address)
	c.apiServer = start(t, "kube-apiserver",
		"--etcd-servers="+etcd, "--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", port),
		"--advertise-address=192.0.2.1", "--service-cluster-ip-range=10.0.0.0/24",
		"--tls-cert-file="+cert("server"), "--tls-private-key-file="+cert("server-key"),
		"--token-auth-file="+filepath.Join(dir, "tokens"),
		"--authorization-mode=RBAC", "--service-account-issuer="+c.url,
		"--service-account-key-file="+cert("server"), "--service-account-signing-key-file="+cert("server-key"),
		"--watch-cache=false",                               // with an older etcd, reads from it wait for seconds
		"--disable-admission-plugins=TaintNodesByCondition") // no kubelet reports that a machine is ready
	c.await(t, "/readyz")
	return c
}

func startControlPlane(t *testing.T) *controlPlane {
	need(t, "helm", "kubernetes-helm")
	c := startAPIServer(t)
	c.define(t)
	common := []string{"--kubeconfig=" + c.kubeconfig, "--leader-elect=false", "--secure-port=0"}
	start(t, "kube-scheduler", common...)
	start(t, "kube-controller-manager", append(common, "--horizontal-pod-autoscaler-sync-period=1s",
		"--controllers=deployment,replicaset,statefulset,job,horizontalpodautoscaling,resourcequota,"+
			"disruption,garbagecollector,persistentvolume-binder")...)
	return c
}

// define installs the definitions of custom resources.
func (c *controlPlane) define(t *testing.T) {
	for module, files := range definitions {
		out, err := exec.CommandContext(t.Context(), "go", "mod", "download", "-json", module).Output()
		if err != nil {
			t.Fatalf("download %s: %v\n%s", module, err, out)
		}
		var found struct{ Dir string }
		must.Succeed(t, json.Unmarshal(out, &found))
		for _, file := range files {
			text, err := os.ReadFile(filepath.Join(found.Dir, file))
			must.Succeed(t, err)
			c.create(t, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", string(text))
			group, plural, _ := strings.Cut(strings.TrimSuffix(filepath.Base(file), ".yaml"), "_")
			c.await(t, "/apis/"+group+"/v1/"+plural)
		}
	}
}

// call sends a request with YAML, or with a JSON merge patch, and decodes the response unless into is nil.
func (c *controlPlane) call(method, path, body string, into any) error {
	request, err := http.NewRequest(method, c.url+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("Content-Type",
		cmp.Or(map[string]string{http.MethodPatch: "application/merge-patch+json"}[method], "application/yaml"))
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, bytes.TrimSpace(text))
	case into == nil:
		return nil
	}
	return json.Unmarshal(text, into)
}

func (c *controlPlane) create(t *testing.T, path, object string) {
	t.Helper()
	must.Succeed(t, c.call(http.MethodPost, path, object, nil))
}

// await waits until something exists.
func (c *controlPlane) await(t *testing.T, path string) {
	t.Helper()
	eventually(t, func() error { return c.call(http.MethodGet, path, "", nil) })
}

// eventually is like harness.Eventually, but leaves the API server time for other work.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	harness.Eventually(t, patience, func() error {
		err := try()
		if err != nil {
			harness.Pause(t.Context(), 100*time.Millisecond)
		}
		return err
	})
}
