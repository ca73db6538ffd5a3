package helm

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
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
		dir := chart
		if test.now > 0 {
			dir = chartWithStorageNodes(t, test.now)
		}
		next := strconv.Itoa(int(test.next))
		job := get[*batchv1.Job](t, renderChart(t, dir, "storage: {replicas: "+next+"}"), "Job/storage-scale-down")
		if hooks := strings.Split(job.Annotations["helm.sh/hook"], ","); !slices.Equal(hooks, test.want) {
			t.Errorf("from %d to %d nodes: the hooks are %q, want %q", test.now, test.next, hooks, test.want)
		}
		if args := job.Spec.Template.Spec.Containers[0].Args; !slices.Equal(args[len(args)-2:], []string{"storage", next}) {
			t.Errorf("arguments %q", args)
		}
	}
}

// chartWithStorageNodes returns a copy of the chart whose lookup finds a StatefulSet with
// that many replicas, because "helm template" has no cluster to ask.
func chartWithStorageNodes(t *testing.T, replicas int32) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "templates", "scale-down.yaml")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	const lookup = `lookup "apps/v1" "StatefulSet" .Release.Namespace "storage"`
	before, after, found := strings.Cut(string(text), lookup)
	if !found {
		t.Fatalf("scale-down.yaml does not contain %s", lookup)
	}
	if err := os.WriteFile(file, fmt.Appendf(nil, `%sdict "spec" (dict "replicas" %d)%s`, before, replicas, after), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}
