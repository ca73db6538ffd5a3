package helm

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// namespace is as strict as those of platform teams: it has a ResourceQuota, and enforces
// the Pod Security Standard "restricted".
type namespace struct {
	*controlPlane
	t    *testing.T
	name string
}

func (c *controlPlane) namespace(t *testing.T, name string) *namespace {
	n := &namespace{c, t, name}
	c.create(t, "/api/v1/namespaces",
		`metadata: {name: `+name+`, labels: {pod-security.kubernetes.io/enforce: restricted}}`)
	c.create(t, n.path("resourcequotas"), `
metadata: {name: quota}
spec: {hard: {requests.cpu: "50", requests.memory: 100Gi, limits.memory: 100Gi}}`)
	eventually(t, func() error {
		if quota := fetch[corev1.ResourceQuota](n, "resourcequotas/quota"); len(quota.Status.Used) == 0 {
			return fmt.Errorf("the quota is not in force: %+v", quota.Status)
		}
		return nil
	})
	t.Cleanup(func() {
		var warnings corev1.EventList
		if t.Failed() && c.call(http.MethodGet, n.path("events?fieldSelector=type=Warning"), "", &warnings) == nil {
			for _, event := range warnings.Items {
				t.Logf("%s: %s", event.InvolvedObject.Name, event.Message)
			}
		}
	})
	return n
}

// path returns the path of RESOURCE of the core API, or of GROUP:RESOURCE.
func (n *namespace) path(resource string) string {
	if group, rest, found := strings.Cut(resource, ":"); found {
		return "/apis/" + group + "/v1/namespaces/" + n.name + "/" + rest
	}
	return "/api/v1/namespaces/" + n.name + "/" + resource
}

func fetch[T any](n *namespace, resource string) (object T) {
	n.t.Helper()
	must.Succeed(n.t, n.call(http.MethodGet, n.path(resource), "", &object))
	return object
}

func (n *namespace) patch(path, changes string) {
	n.t.Helper()
	must.Succeed(n.t, n.call(http.MethodPatch, path, changes, nil))
}

func (n *namespace) helm(stdin string, args ...string) error {
	_, err := helm(n.t, stdin, append(args, "--kubeconfig", n.kubeconfig, "--namespace", n.name)...)
	return err
}

// upgrade installs or upgrades a release whose pods nobody runs. Values is YAML.
func (n *namespace) upgrade(release, values string, args ...string) error {
	command := []string{"upgrade", "--install", release, chart, "--no-hooks", "--values", "-"}
	return n.helm(values, append(command, args...)...)
}

// pods waits until a component has so many pods that meet the conditions.
func (n *namespace) pods(
	release, component string, count int, conditions ...func(corev1.Pod) bool,
) (pods []corev1.Pod) {
	n.t.Helper()
	eventually(n.t, func() error {
		pods = fetch[corev1.PodList](n,
			"pods?labelSelector=app.kubernetes.io/instance="+release+",app.kubernetes.io/component="+component).Items
		for _, meets := range conditions {
			pods = slices.DeleteFunc(pods, func(pod corev1.Pod) bool { return !meets(pod) })
		}
		if len(pods) != count {
			return fmt.Errorf("%s has %d such pods of %s, want %d", release, len(pods), component, count)
		}
		return nil
	})
	return pods
}
