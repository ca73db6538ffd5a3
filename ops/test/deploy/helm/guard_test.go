package helm

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

const nextImage = "--set=image=pairdb-coordinator:next"

// setReadiness stands in for the probe of a storage pod that nobody runs.
func (n *namespace) setReadiness(ordinal int, ready corev1.ConditionStatus) {
	n.t.Helper()
	n.patch(n.path(fmt.Sprintf("pods/db-storage-%d/status", ordinal)), fmt.Sprintf(`{"status": {"phase": "Running",
		"conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": "2020-01-01T00:00:00Z"}]}}`, ready))
}

// installWithUnreadyPod installs the release db, of whose storage pods only the first is not ready.
func (n *namespace) installWithUnreadyPod(values string) {
	must.Succeed(n.t, n.upgrade("db", values))
	n.pods("db", "storage", 3)
	n.setReadiness(1, corev1.ConditionTrue)
	n.setReadiness(2, corev1.ConditionTrue)
}

// awaitHeldUpBy waits until the StatefulSet was kept from deleting one pod for the sake of another.
func (n *namespace) awaitHeldUpBy(unready, kept string) {
	n.t.Helper()
	eventually(n.t, func() error {
		for _, event := range fetch[corev1.EventList](n, "events?fieldSelector=reason=FailedDelete").Items {
			if strings.Contains(event.Message, unready+" is not ready") && strings.Contains(event.Message, kept) {
				return nil
			}
		}
		return errors.New("no deletion of " + kept + " was refused")
	})
}

func isNext(pod corev1.Pod) bool { return strings.HasSuffix(pod.Spec.Containers[0].Image, ":next") }

// awaitPolicy waits until the policy protects the second pod.
func (n *namespace) awaitPolicy() {
	eventually(n.t, func() error { // The API server loads new policies once a second.
		err := n.call(http.MethodDelete, n.path("pods/db-storage-1?dryRun=All"), "", nil)
		if err == nil || !strings.Contains(err.Error(), "storage.guard=none") {
			return fmt.Errorf("the deletion of a ready pod: %v", err)
		}
		return nil
	})
}

func testPolicyKeepsReadyPods(n *namespace) {
	n.installWithUnreadyPod(combined)
	n.awaitPolicy()

	// The update stops for a pod that it has not reached yet, and goes on by itself.
	n.setReadiness(0, corev1.ConditionTrue)
	must.Succeed(n.t, n.upgrade("db", combined, nextImage))
	n.pods("db", "storage", 1, isNext)
	n.setReadiness(0, corev1.ConditionFalse)
	n.setReadiness(2, corev1.ConditionTrue)
	n.awaitHeldUpBy("db-storage-0", "db-storage-1")
	n.pods("db", "storage", 1, isNext)
	n.setReadiness(0, corev1.ConditionTrue)
	n.pods("db", "storage", 2, isNext)

	// For a repair, the next update stops a ready pod although the new one is not ready.
	must.Succeed(n.t, n.upgrade("db", combined, "--set=storage.guard=none"))
	n.pods("db", "storage", 1, isNext)
}

func testPolicyLetsAFailedPodGo(n *namespace) {
	n.installWithUnreadyPod(combined)
	n.awaitPolicy()
	failed := fetch[corev1.Pod](n, "pods/db-storage-1").UID
	n.patch(n.path("pods/db-storage-1/status"), `{"status": {"phase": "Failed"}}`)
	eventually(n.t, func() error {
		for _, pod := range fetch[corev1.PodList](n, "pods").Items {
			if pod.Name == "db-storage-1" && pod.UID != failed {
				return nil
			}
		}
		return errors.New("the failed pod was not replaced")
	})
}

func testHelmKeepsReadyPods(n *namespace) {
	const values = combined + "storage: {guard: helm}"
	n.installWithUnreadyPod(values)
	for _, guard := range []string{"helm", "policy"} {
		err := n.upgrade("db", values, nextImage, "--set=storage.guard="+guard)
		if err == nil || !strings.Contains(err.Error(), "db-storage-0 is not ready") {
			n.t.Errorf("with the guard %s: %v", guard, err)
		}
	}
	must.Succeed(n.t, n.upgrade("db", values, nextImage, "--set=storage.guard=none"))
	n.pods("db", "storage", 1, isNext)

	// A bad version has stopped at the last pod. The next upgrade begins there.
	n.setReadiness(0, corev1.ConditionTrue)
	must.Succeed(n.t, n.upgrade("db", values))
}
