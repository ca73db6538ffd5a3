package helm

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestOnKubernetes(t *testing.T) {
	t.Parallel()
	c := startControlPlane(t)
	for name, test := range map[string]func(*namespace){
		"two-releases":   testTwoReleases,
		"one-machine":    testOneMachine,
		"real-program":   testRealProgram,
		"nightly":        testNightlyBackupStays,
		"records":        testIdempotencyStoreStays,
		"combined":       testCombined,
		"guard-policy":   testPolicyKeepsReadyPods,
		"guard-failed":   testPolicyLetsAFailedPodGo,
		"guard-helm":     testHelmKeepsReadyPods,
		"kubectl-scale":  testUpgradeAfterKubectlScale,
		"drain-separate": func(n *namespace) { testDrain(n, separate) },
		"drain-combined": func(n *namespace) { testDrain(n, combined) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(c.namespace(t, name))
		})
	}
}

// everything turns on all objects and all settings of pods.
const everything = `
imagePullSecrets: [{name: registry}]
env: {DATABASE_HOST: db, DATABASE_PORT: 6432, COORDINATOR_ZONE: a, DATABASE_PASSWORD: {secretKeyRef: {name: db, key: password}}}
pods:
  labels: {team: data}
  annotations: {prometheus.io/scrape: "false"}
  nodeSelector: {pool: data}
  tolerations: [{key: data, operator: Exists}]
  priorityClassName: system-cluster-critical
  extraVolumes: [{name: extra, configMap: {name: extra}}]
  extraVolumeMounts: [{name: extra, mountPath: /extra}]
service: {type: LoadBalancer, annotations: {internal: "true"}, loadBalancerSourceRanges: [10.0.0.0/8]}
storage: {env: {STORAGE_ZONE: a}}
backup: {url: "s3://bucket/prefix/", secret: s3, env: {AWS_REGION: here}, serviceAccountAnnotations: {role: backup}}
networkPolicy: {storageEgressPorts: [4317], clients: [{ipBlock: {cidr: 10.0.0.0/8}}]}
` + allMonitoring

func testTwoReleases(n *namespace) {
	t := n.t
	long := strings.Repeat("n", 53) // the most that Helm allows
	must.Succeed(t, n.upgrade("a", ""))
	must.Succeed(t, n.upgrade(long, everything))
	for _, release := range []string{"a", long} {
		n.pods(release, "coordinator", 2)
		n.pods(release, "storage", 3)
	}
	for _, service := range fetch[corev1.ServiceList](n, "services").Items {
		for _, pod := range fetch[corev1.PodList](n, "pods").Items {
			if selects(service.Spec.Selector, pod.Labels) && pod.Name[0] != service.Name[0] {
				t.Errorf("the Service %s selects %s", service.Name, pod.Name)
			}
		}
	}

	// The number that the autoscaler has chosen stays.
	must.Succeed(t, n.upgrade("a", everything, "--set", "image=pairdb-coordinator:next,storage.replicas=4"))
	n.pods("a", "storage", 4)
	d := fetch[appsv1.Deployment](n, "apps:deployments/a-coordinator")
	if *d.Spec.Replicas != 2 || d.Spec.Template.Spec.Containers[0].Image != "pairdb-coordinator:next" {
		t.Errorf("after the upgrade: %+v", d.Spec)
	}
	must.Succeed(t, n.helm("", "uninstall", "a"))
	n.pods("a", "storage", 0)
	n.pods(long, "storage", 3)
	claims := fetch[corev1.PersistentVolumeClaimList](n, "persistentvolumeclaims").Items
	if len(claims) != 4+3 || claims[0].DeletionTimestamp != nil {
		t.Errorf("the volumes do not remain: %+v", claims)
	}
}

// The remedy of kubernetes.md gives the number of pods back to Helm.
func testUpgradeAfterKubectlScale(n *namespace) {
	must.Succeed(n.t, n.upgrade("db", combined))
	n.patch(n.path("apps:statefulsets/db-storage/scale?fieldManager=kubectl"), `{"spec": {"replicas": 2}}`)
	if err := n.upgrade("db", combined); err == nil || !strings.Contains(err.Error(), `conflict with "kubectl"`) {
		n.t.Errorf("got %v", err)
	}
	must.Succeed(n.t, n.upgrade("db", combined, "--force-conflicts"))
	must.Succeed(n.t, n.upgrade("db", combined, "--set", "storage.replicas=4"))
	n.pods("db", "storage", 4)
}

// The trial fits on a small machine. Its volumes are enlarged as kubernetes.md says.
func testOneMachine(n *namespace) {
	t := n.t
	n.create(t, "/api/v1/nodes", `
metadata: {name: laptop, labels: {kubernetes.io/hostname: laptop}}
spec: {taints: [{key: laptop, effect: NoSchedule}]}
status: {capacity: {cpu: "1", memory: 2Gi, pods: "10"}}`)
	n.create(t, "/apis/storage.k8s.io/v1/storageclasses",
		`{metadata: {name: local}, provisioner: example.com/local, allowVolumeExpansion: true}`)
	for i := range 3 {
		n.create(t, "/api/v1/persistentvolumes", fmt.Sprintf(`
metadata: {name: local-%d}
spec: {storageClassName: local, capacity: {storage: 4Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}`, i))
	}
	upgrade := func(args ...string) error {
		return n.upgrade("trial",
			`{storage: {storageClass: local}, pods: {tolerations: [{key: laptop, operator: Exists}]}}`,
			append(args, "--values", chart+"/values-trial.yaml")...)
	}
	scheduled := func(pod corev1.Pod) bool { return pod.Spec.NodeName == "laptop" && pod.DeletionTimestamp == nil }
	must.Succeed(t, upgrade())
	n.pods("trial", "coordinator", 1, scheduled)
	before := n.pods("trial", "storage", 3, scheduled)

	err := upgrade("--set", "storage.size=8Gi")
	if err == nil || !strings.Contains(err.Error(), "Enlarge the volumes") {
		t.Fatalf("got %v", err)
	}
	for _, claim := range fetch[corev1.PersistentVolumeClaimList](n,
		"persistentvolumeclaims?labelSelector=app.kubernetes.io/instance=trial").Items {
		must.Succeed(t, n.call(http.MethodPatch, n.path("persistentvolumeclaims/"+claim.Name),
			`{"spec": {"resources": {"requests": {"storage": "8Gi"}}}}`, nil))
	}
	must.Succeed(t, n.call(http.MethodDelete, n.path("apps:statefulsets/trial-storage?propagationPolicy=Orphan"),
		"", nil))
	eventually(t, func() error {
		if len(fetch[appsv1.StatefulSetList](n, "apps:statefulsets").Items) > 0 {
			return errors.New("the StatefulSet still exists")
		}
		return nil
	})
	must.Succeed(t, upgrade("--set", "storage.size=8Gi"))
	after := n.pods("trial", "storage", 3, scheduled, func(pod corev1.Pod) bool {
		return len(pod.OwnerReferences) == 1
	})
	if !slices.EqualFunc(before, after, func(a, b corev1.Pod) bool { return a.UID == b.UID }) {
		t.Error("the pods were replaced")
	}
	for _, claim := range fetch[corev1.PersistentVolumeClaimList](n, "persistentvolumeclaims").Items {
		if size := claim.Spec.Resources.Requests.Storage().String(); size != "8Gi" {
			t.Errorf("%s asks for %s", claim.Name, size)
		}
	}
}

// An upgrade keeps the store that has the records, although the values do not name it.
func testIdempotencyStoreStays(n *namespace) {
	for release, store := range map[string]string{"old": "redis", "new": "cluster"} {
		must.Succeed(n.t, n.upgrade(release, fmt.Sprintf("stores: {idempotency: %s}", store)))
		must.Succeed(n.t, n.upgrade(release, "stores: {idempotency: ''}", "--no-hooks"))
		text := fetch[corev1.ConfigMap](n, "configmaps/"+release+"-coordinator").Data["coordinator.hcl"]
		if !strings.Contains(text, fmt.Sprintf("idempotency %q", store)) {
			n.t.Errorf("the release %s has left the store %s:\n%s", release, store, text)
		}
	}
}
