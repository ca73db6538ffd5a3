package helm

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const componentLabel = "app.kubernetes.io/component"

// kubelet stands in for the kubelets of a namespace's machines. It starts, probes and stops the pods that the scheduler
// assigns, but only while the test is in await. It restarts nothing: a server that ends by itself fails the test.
type kubelet struct {
	*namespace
	runtime    *containerRuntime
	network    *network
	machines   []string
	containers []*container
	lastJobLog string
	// readyUnresolved are the storage pods that became ready before their names led to them.
	readyUnresolved []string
}

func newKubelet(n *namespace) *kubelet {
	network := newNetwork(n.t)
	return &kubelet{namespace: n, network: network, runtime: newContainerRuntime(n, network)}
}

// addMachine adds a machine, and a volume that any machine can mount. The machine's taint and the volume's class have
// the name of the namespace.
func (k *kubelet) addMachine() {
	name := fmt.Sprint(k.name, "-", len(k.machines))
	k.machines = append(k.machines, name)
	k.create(k.t, "/api/v1/nodes", fmt.Sprintf(`
metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}
spec: {taints: [{key: %[2]s, effect: NoSchedule}]}
status: {capacity: {cpu: "8", memory: 16Gi, pods: "20"}}`, name, k.name))
	k.create(k.t, "/api/v1/persistentvolumes", fmt.Sprintf(`
metadata: {name: %s}
spec: {storageClassName: %s, capacity: {storage: 50Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}`,
		name, k.name))
}

// await runs the pods until a check passes.
func (k *kubelet) await(check func() error) {
	k.t.Helper()
	eventually(k.t, func() error {
		for _, pod := range fetch[corev1.PodList](k.namespace, "pods").Items {
			k.sync(pod)
		}
		k.network.update(k.containers)
		err := check()
		if err != nil {
			harness.Pause(k.t.Context(), 200*time.Millisecond) // The API server has no cache for the list of pods.
		}
		return err
	})
}

func (k *kubelet) sync(pod corev1.Pod) {
	if pod.Spec.NodeName == "" || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return
	}
	i := slices.IndexFunc(k.containers, func(c *container) bool { return c.pod.UID == pod.UID })
	if i < 0 && pod.DeletionTimestamp != nil {
		k.remove(pod)
		return
	}
	if i < 0 {
		k.containers = append(k.containers, k.runtime.start(pod))
		k.reportReadiness(pod, corev1.ConditionFalse)
		return
	}

	switch c := k.containers[i]; {
	case c.ended():
		k.containers = slices.Delete(k.containers, i, i+1)
		k.reportEnd(c)
	case pod.DeletionTimestamp != nil:
		k.terminate(c)
	default:
		k.probe(c)
	}
}

func (k *kubelet) probe(c *container) {
	wasReady := c.ready
	c.probe()
	switch {
	case wasReady && !c.ready:
		k.reportReadiness(c.pod, corev1.ConditionFalse)
	case !wasReady && c.ready:
		k.reportReadiness(c.pod, corev1.ConditionTrue)
		if c.pod.Labels[componentLabel] == "storage" && !k.network.resolves(c) {
			k.readyUnresolved = append(k.readyUnresolved, c.pod.Name)
		}
	}
}

// terminate sends SIGTERM after the pause of preStop.
func (k *kubelet) terminate(c *container) {
	if c.deleted.IsZero() {
		c.deleted = time.Now()
	}
	if time.Since(c.deleted) > seconds(*c.pod.Spec.TerminationGracePeriodSeconds) {
		k.t.Fatalf("%s has outlived its grace period", c.pod.Name)
	}
	hooks := c.spec().Lifecycle
	if c.terminated || (hooks != nil && time.Since(c.deleted) < seconds(hooks.PreStop.Sleep.Seconds)) {
		return
	}
	c.terminated = true
	must.Succeed(k.t, c.Cmd.Process.Signal(syscall.SIGTERM))
}

func (k *kubelet) reportReadiness(pod corev1.Pod, ready corev1.ConditionStatus) {
	k.patch(k.path("pods/"+pod.Name+"/status"), fmt.Sprintf(
		`{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
		ready, time.Now().Format(time.RFC3339)))
}

func (k *kubelet) reportEnd(c *container) {
	if c.terminated {
		k.remove(c.pod)
		return
	}
	if c.pod.Spec.RestartPolicy != corev1.RestartPolicyNever {
		k.t.Fatalf("%s has ended: %v", c.pod.Name, c.Err)
	}

	k.lastJobLog = c.Output()
	phase := corev1.PodSucceeded
	if c.Err != nil {
		phase = corev1.PodFailed
	}
	k.patch(k.path("pods/"+c.pod.Name+"/status"), fmt.Sprintf(`{"status": {"phase": %q, "conditions": null}}`, phase))
}

func (k *kubelet) remove(pod corev1.Pod) {
	must.Succeed(k.t, k.call(http.MethodDelete, k.path("pods/"+pod.Name+"?gracePeriodSeconds=0"), "", nil))
}

func (k *kubelet) containersOf(component string) []*container {
	return slices.DeleteFunc(slices.Clone(k.containers), func(c *container) bool {
		return c.pod.Labels[componentLabel] != component
	})
}

// first returns the oldest process of a component.
func (k *kubelet) first(component string) *harness.Process {
	return k.containersOf(component)[0].Process
}

// awaitReady waits until a component has so many pods, and all are ready.
func (k *kubelet) awaitReady(component string, count int) {
	k.t.Helper()
	k.await(func() error {
		containers := k.containersOf(component)
		for _, c := range containers {
			if !c.ready {
				return fmt.Errorf("%s is not ready", c.pod.Name)
			}
		}
		if len(containers) != count {
			return fmt.Errorf("%d pods of %s run, want %d", len(containers), component, count)
		}
		return nil
	})
}

// evict ends pods as soon as their disruption budgets allow it, and waits until they are gone.
func (k *kubelet) evict(pods []corev1.Pod) {
	k.t.Helper()
	k.await(func() (err error) {
		for _, pod := range fetch[corev1.PodList](k.namespace, "pods").Items {
			if !slices.ContainsFunc(pods, func(p corev1.Pod) bool { return p.UID == pod.UID }) {
				continue
			}
			err = errors.Join(err, fmt.Errorf("%s still exists", pod.Name))
			if pod.DeletionTimestamp == nil {
				eviction := "{apiVersion: policy/v1, kind: Eviction, metadata: {name: " + pod.Name + "}}"
				err = errors.Join(err, k.call(http.MethodPost, k.path("pods/"+pod.Name+"/eviction"), eviction, nil))
			}
		}
		return err
	})
}
