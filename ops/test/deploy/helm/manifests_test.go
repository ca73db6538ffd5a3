package helm

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
)

func get[T runtime.Object](t *testing.T, all objects, name string) T {
	t.Helper()
	object, ok := all[name].(T)
	if !ok {
		t.Fatalf("there is no %s among %v", name, names(all))
	}
	return object
}

// templates returns the pod templates of the servers, by app.
func templates(t *testing.T, all objects) map[string]corev1.PodTemplateSpec {
	set := get[*appsv1.StatefulSet](t, all, "StatefulSet/storage")
	pods := map[string]corev1.PodTemplateSpec{"storage": set.Spec.Template}
	if set.Annotations["pairdb/combined"] == "" {
		pods["coordinator"] = get[*appsv1.Deployment](t, all, "Deployment/coordinator").Spec.Template
	}
	return pods
}

// allTemplates adds those of the backup and of Jobs.
func allTemplates(t *testing.T, all objects) map[string]corev1.PodTemplateSpec {
	pods := templates(t, all)
	pods["scale-down-check"] = get[*batchv1.Job](t, all, "Job/scale-down-check").Spec.Template
	pods["backup"] = get[*appsv1.Deployment](t, all, "Deployment/backup").Spec.Template
	return pods
}

// inBothShapes runs a test with separate coordinators, and with combined pods.
func inBothShapes(t *testing.T, values string, test func(*testing.T, objects)) {
	t.Run("separate", func(t *testing.T) { test(t, render(t, values)) })
	t.Run("combined", func(t *testing.T) { test(t, render(t, combined+values)) })
}

func TestSelectorsMeetTheirPods(t *testing.T) { inBothShapes(t, everything, testSelectors) }

func testSelectors(t *testing.T, all objects) {
	pods := allTemplates(t, all)
	meets := func(what, app string, selector labels.Selector) {
		t.Helper()
		for other, pod := range pods {
			got := selector.Matches(labels.Set(pod.Labels))
			if got != (other == app || (app == "jobs" && len(pod.Spec.Containers[0].Ports) == 0)) {
				t.Errorf("%s selects the pods of %s: %t", what, other, got)
			}
		}
	}
	selector := func(s *metav1.LabelSelector) labels.Selector {
		made, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	for name, object := range all {
		app := strings.TrimSuffix(name[strings.IndexByte(name, '/')+1:], "-pods")
		if app == "coordinator" && all["Deployment/coordinator"] == nil {
			app = "storage"
		}
		switch o := object.(type) {
		case *corev1.Service:
			meets(name, app, labels.SelectorFromSet(o.Spec.Selector))
			for _, port := range o.Spec.Ports {
				if !hasPort(pods[app], port.TargetPort.StrVal) {
					t.Errorf("%s: no container has port %s", name, port.TargetPort.String())
				}
			}
		case *appsv1.Deployment:
			meets(name, app, selector(o.Spec.Selector))
		case *appsv1.StatefulSet:
			meets(name, app, selector(o.Spec.Selector))
			if all["Service/"+strings.TrimPrefix(o.Spec.ServiceName, "db-")] == nil {
				t.Errorf("%s: its service %s is missing", name, o.Spec.ServiceName)
			}
		case *policyv1.PodDisruptionBudget:
			meets(name, app, selector(o.Spec.Selector))
		case *networkingv1.NetworkPolicy:
			meets(name, app, selector(&o.Spec.PodSelector))
			for _, rule := range o.Spec.Ingress {
				for _, port := range rule.Ports {
					if !hasPort(pods[app], port.Port.StrVal) {
						t.Errorf("%s: no container has port %s", name, port.Port)
					}
				}
			}
		case *autoscalingv2.HorizontalPodAutoscaler:
			if target := o.Spec.ScaleTargetRef; all[target.Kind+"/"+strings.TrimPrefix(target.Name, "db-")] == nil {
				t.Errorf("%s: its target %s/%s is missing", name, target.Kind, target.Name)
			}
		}
	}
}

func hasPort(pod corev1.PodTemplateSpec, name string) bool {
	return slices.ContainsFunc(pod.Spec.Containers[0].Ports, func(p corev1.ContainerPort) bool {
		return p.Name == name
	})
}

func TestPodsAreConfinedBoundedAndProbed(t *testing.T) { inBothShapes(t, "", testConfinement) }

func testConfinement(t *testing.T, all objects) {
	for app, pod := range templates(t, all) {
		spec := pod.Spec
		c := pod.Spec.Containers[0]
		if all["ServiceAccount/"+strings.TrimPrefix(spec.ServiceAccountName, "db-")] == nil {
			t.Errorf("%s: service account %q is missing", app, spec.ServiceAccountName)
		}
		if s := spec.SecurityContext; s.RunAsNonRoot == nil || !*s.RunAsNonRoot || s.SeccompProfile == nil {
			t.Errorf("%s may run as root or without seccomp: %+v", app, s)
		}
		if s := c.SecurityContext; s.ReadOnlyRootFilesystem == nil || !*s.ReadOnlyRootFilesystem ||
			s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation || len(s.Capabilities.Drop) != 1 {
			t.Errorf("%s: its container is not confined: %+v", app, s)
		}
		if c.Resources.Requests.Cpu().IsZero() || c.Resources.Limits.Memory().IsZero() {
			t.Errorf("%s: no request of processor time or no limit of memory", app)
		}
		if c.StartupProbe != nil && c.StartupProbe.HTTPGet.Path != "/health/live" {
			t.Errorf("%s: a process that is not ready for long would be restarted", app)
		}
		for what, probe := range map[string]*corev1.Probe{"live": c.LivenessProbe, "ready": c.ReadinessProbe} {
			if probe == nil || probe.HTTPGet == nil || probe.HTTPGet.Path != "/health/"+what ||
				!hasPort(pod, probe.HTTPGet.Port.StrVal) {
				t.Errorf("%s: probe of %s is %+v", app, what, probe)
			}
		}
		mounted := map[string]bool{}
		for _, v := range spec.Volumes {
			mounted[v.Name] = true
		}
		if app == "storage" {
			for _, claim := range get[*appsv1.StatefulSet](t, all, "StatefulSet/storage").Spec.VolumeClaimTemplates {
				mounted[claim.Name] = true
			}
		}
		for _, m := range c.VolumeMounts {
			if !mounted[m.Name] {
				t.Errorf("%s mounts volume %s, which is missing", app, m.Name)
			}
		}
	}
}

// Each pod gets only the secrets that it needs.
func TestPodsGetTheirSecrets(t *testing.T) {
	want := map[string]string{
		"coordinator": "ca.pem coordinator-key.pem coordinator.pem server-key.pem server.pem stores.pem",
		"storage":     "ca.pem storage-key.pem storage.pem storage.token",
		"backup":      "backup.token ca.pem", "scale-down-check": "ca.pem monitor.token",
	}
	for app, pod := range allTemplates(t,
		render(t, `{backup: {url: "s3://b/"}, coordinator: {files: []}, stores: {postgresCA: stores.pem, redisCA: `+
			`stores.pem}}`)) {
		var files []string
		for _, v := range pod.Spec.Volumes {
			for _, source := range cmp.Or(v.Projected, new(corev1.ProjectedVolumeSource)).Sources {
				if len(source.Secret.Items) == 0 {
					t.Errorf("%s gets all of %s", app, source.Secret.Name)
				}
				for _, item := range source.Secret.Items {
					files = append(files, item.Path)
				}
			}
		}
		slices.Sort(files)
		if strings.Join(files, " ") != want[app] {
			t.Errorf("%s gets %q", app, files)
		}
	}
}

// Argo CD renders the chart without a cluster, and runs pre-install and pre-upgrade hooks before its first sync.
func TestNoHookPrecedesTheFirstSync(t *testing.T) {
	for values, want := range map[string]string{
		everything:                       "pre-rollback",
		"scaleDownCheck: {always: true}": "pre-upgrade pre-upgrade pre-upgrade,pre-rollback",
	} {
		var hooks []string
		for _, object := range render(t, values) {
			if hook, ok := object.(metav1.Object).GetAnnotations()["helm.sh/hook"]; ok {
				hooks = append(hooks, hook)
			}
		}
		slices.Sort(hooks)
		if strings.Join(hooks, " ") != want {
			t.Errorf("the hooks are %q, want %s", hooks, want)
		}
	}
}

func TestPodsAreSpreadOverZones(t *testing.T) {
	for app, pod := range templates(t, render(t, "")) {
		zones := pod.Spec.TopologySpreadConstraints[0]
		if zones.TopologyKey != corev1.LabelTopologyZone || zones.MaxSkew != 1 ||
			zones.LabelSelector.MatchLabels["app.kubernetes.io/component"] != app {
			t.Errorf("%s: got %+v", app, zones)
		}
	}
}

// Updates keep a quorum, and pods have enough time to drain.
func TestUpdatesKeepServing(t *testing.T) {
	all := render(t, "")
	update := get[*appsv1.Deployment](t, all, "Deployment/coordinator").Spec.Strategy.RollingUpdate
	if update.MaxUnavailable.IntValue() != 0 || update.MaxSurge.IntValue() < 1 {
		t.Errorf("coordinators are updated with %+v", update)
	}
	pods := templates(t, all)
	const shutdown, preStop = 30, 5 // seconds, of the configuration and below
	coordinator := pods["coordinator"].Spec
	if s := coordinator.Containers[0].Lifecycle.PreStop.Sleep; s == nil || s.Seconds != preStop {
		t.Errorf("preStop is %+v", s)
	}
	if grace := *coordinator.TerminationGracePeriodSeconds; grace < shutdown+preStop {
		t.Errorf("a coordinator has %d s to end, and may need %d", grace, shutdown+preStop)
	}
	for _, app := range []string{"coordinator", "storage"} {
		b := get[*policyv1.PodDisruptionBudget](t, all, "PodDisruptionBudget/"+app)
		if b.Spec.MaxUnavailable.IntValue() != 1 {
			t.Errorf("%s: %v may be disrupted at once", app, b.Spec.MaxUnavailable)
		}
	}
}
