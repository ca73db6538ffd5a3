package helm

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Before storage nodes are removed, a hook copies their data. Upgrades that keep all nodes
// must not need a coordinator that answers.
func TestNodesAreDrainedBeforeTheyAreRemoved(t *testing.T) {
	for _, test := range []struct {
		now, next int32 // 0: unknown
		want      []string
	}{
		{5, 3, []string{"pre-upgrade", "pre-rollback"}},
		{3, 3, []string{"pre-rollback"}},
		{3, 5, []string{"pre-rollback"}},
		{0, 3, []string{"pre-upgrade", "pre-rollback"}},
	} {
		var present []runtime.Object
		if test.now > 0 {
			present = append(present, &appsv1.StatefulSet{
				ObjectMeta: metav1.ObjectMeta{Name: "storage", Namespace: "pairdb"}, Spec: appsv1.StatefulSetSpec{Replicas: &test.now},
			})
		}
		next := strconv.Itoa(int(test.next))
		job := get[*batchv1.Job](t, render(t, "storage: {replicas: "+next+"}", present...), "Job/storage-scale-down")
		if hooks := strings.Split(job.Annotations["helm.sh/hook"], ","); !slices.Equal(hooks, test.want) {
			t.Errorf("from %d to %d nodes: the hooks are %q, want %q", test.now, test.next, hooks, test.want)
		}
		if args := job.Spec.Template.Spec.Containers[0].Args; !slices.Equal(args[len(args)-2:], []string{"storage", next}) {
			t.Errorf("arguments %q", args)
		}
	}
}
