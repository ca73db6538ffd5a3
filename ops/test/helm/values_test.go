package helm

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	certmanagerv1 "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"
)

const allMonitoring = "monitoring: {serviceMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}"

func TestChartPassesLint(t *testing.T) {
	if _, err := helm(t, "", "lint", "--strict", chart); err != nil {
		t.Error(err)
	}
}

func TestDefaultObjects(t *testing.T) {
	want := []string{
		"Certificate/coordinator", "Certificate/pairdb-authority", "Certificate/server", "Certificate/storage", "ConfigMap/coordinator",
		"Deployment/coordinator", "HorizontalPodAutoscaler/coordinator", "Issuer/pairdb", "Issuer/pairdb-self-signed", "Job/storage-scale-down",
		"NetworkPolicy/coordinator", "NetworkPolicy/storage", "PodDisruptionBudget/coordinator", "PodDisruptionBudget/storage",
		"Service/coordinator", "Service/coordinator-pods", "Service/storage", "ServiceAccount/coordinator", "ServiceAccount/storage", "StatefulSet/storage",
	}
	if got := names(render(t, "")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	// What can be left out, and what can be added.
	less := names(render(t, "{tls: {certManager: false}, networkPolicy: {enabled: false}}"))
	if want := slices.DeleteFunc(want, func(name string) bool {
		return strings.HasPrefix(name, "Certificate/") || strings.HasPrefix(name, "Issuer/") || strings.HasPrefix(name, "NetworkPolicy/")
	}); !slices.Equal(less, want) {
		t.Errorf("got %q, want %q", less, want)
	}
	more := names(render(t, allMonitoring))
	for _, name := range []string{"ServiceMonitor/pairdb", "PrometheusRule/pairdb", "ConfigMap/pairdb-dashboard"} {
		if !slices.Contains(more, name) {
			t.Errorf("%s is missing", name)
		}
	}
}

func TestValuesReachTheirObjects(t *testing.T) {
	all := render(t, `
image: registry.example.com/pairdb:1
imagePullSecrets: [{name: registry}]
secret: mine
env: {DATABASE_HOST: db, DATABASE_PORT: 6432}
config: "node_id = \"auto\" # {{ mine }}"
coordinator: {minReplicas: 3, maxReplicas: 4, files: [jwks.json], resources: {limits: {memory: 3Gi}}}
storage: {replicas: 7, size: 1Ti, storageClass: fast, requireZones: true, args: [-watch-log=128], resources: {limits: {memory: 5Gi}}}
networkPolicy: {egressPorts: [6432]}
`)
	coordinator, storage := templates(t, all)["coordinator"].Spec.Containers[0], templates(t, all)["storage"].Spec.Containers[0]
	nodes := get[*appsv1.StatefulSet](t, all, "StatefulSet/storage").Spec
	scaling := get[*autoscalingv2.HorizontalPodAutoscaler](t, all, "HorizontalPodAutoscaler/coordinator").Spec
	env := map[string]string{}
	for _, v := range coordinator.Env {
		env[v.Name] = v.Value
		switch from := v.ValueFrom; {
		case from == nil:
		case from.FieldRef != nil:
			env[v.Name] = from.FieldRef.FieldPath
		default:
			env[v.Name] = from.SecretKeyRef.Name
		}
	}
	for what, values := range map[string][2]any{
		"image":       {coordinator.Image + " " + storage.Image, "registry.example.com/pairdb:1 registry.example.com/pairdb:1"},
		"pull secret": {get[*corev1.ServiceAccount](t, all, "ServiceAccount/storage").ImagePullSecrets[0].Name, "registry"},
		"environment": {env, map[string]string{"DATABASE_PASSWORD": "mine", "REDIS_PASSWORD": "mine", "DATABASE_HOST": "db", "DATABASE_PORT": "6432",
			"COORDINATOR_ZONE": "metadata.labels['topology.kubernetes.io/zone']"}},
		"configuration": {get[*corev1.ConfigMap](t, all, "ConfigMap/coordinator").Data["coordinator.hcl"], "node_id = \"auto\" # {{ mine }}\n"},
		"coordinators":  {[]int32{*scaling.MinReplicas, scaling.MaxReplicas}, []int32{3, 4}},
		"memory":        {coordinator.Resources.Limits.Memory().String() + " " + storage.Resources.Limits.Memory().String(), "3Gi 5Gi"},
		"nodes":         {*nodes.Replicas, int32(7)},
		"volume":        {nodes.VolumeClaimTemplates[0].Spec.Resources.Requests.Storage().String() + " " + *nodes.VolumeClaimTemplates[0].Spec.StorageClassName, "1Ti fast"},
		"zones":         {string(nodes.Template.Spec.TopologySpreadConstraints[0].WhenUnsatisfiable), "DoNotSchedule"},
		"arguments":     {storage.Args[len(storage.Args)-1], "-watch-log=128"},
		"egress":        {get[*networkingv1.NetworkPolicy](t, all, "NetworkPolicy/coordinator").Spec.Egress[1].Ports[0].Port.IntValue(), 6432},
	} {
		if !reflect.DeepEqual(values[0], values[1]) {
			t.Errorf("%s: got %v, want %v", what, values[0], values[1])
		}
	}
}

// A changed configuration restarts the coordinators, and nothing else does.
func TestConfigurationRestartsCoordinators(t *testing.T) {
	annotations := func(values string) map[string]string {
		return templates(t, render(t, values))["coordinator"].Annotations
	}
	if before := annotations(""); reflect.DeepEqual(before, annotations("config: new")) || !reflect.DeepEqual(before, annotations("storage: {replicas: 4}")) {
		t.Errorf("the annotations are %v", before)
	}
}

func TestInvalidValuesAreRejected(t *testing.T) {
	for values, want := range map[string]string{
		"storage: {replica: 5}":                "at '/storage': additional properties 'replica' not allowed",
		"storage: {replicas: 0}":               "at '/storage/replicas': minimum: got 0, want 1",
		"storage: {replicas: three}":           "at '/storage/replicas': got string, want integer",
		"storage: {size: 50GB}":                "at '/storage/size': '50GB' does not match pattern",
		"image: ''":                            "at '/image': minLength: got 0, want 1",
		"env: {database-host: x}":              "'database-host' does not match pattern",
		"tls: {issuerRef: {kind: Issuer}}":     "at '/tls/issuerRef': properties 'name' required, if 'kind' exists",
		"tls: {secrets: {server: Upper Case}}": "at '/tls/secrets/server': 'Upper Case' does not match pattern",
		"networkPolicy: {egressPorts: [0]}":    "at '/networkPolicy/egressPorts/0': minimum: got 0, want 1",
		"monitoring: {alerts: 'yes'}":          "at '/monitoring/alerts': got string, want boolean",
	} {
		if _, err := manifests(t, chart, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", values, err, want)
		}
	}
}

func TestMonitoring(t *testing.T) {
	all := render(t, allMonitoring)
	text, err := os.ReadFile("../../deploy/helm/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	var want monitoringv1.PrometheusRuleSpec
	if err := yaml.UnmarshalStrict(text, &want); err != nil {
		t.Fatal(err)
	}
	rule := get[*monitoringv1.PrometheusRule](t, all, "PrometheusRule/pairdb")
	if len(want.Groups) == 0 || !reflect.DeepEqual(rule.Spec, want) || rule.Labels["release"] != "prometheus" {
		t.Errorf("the alerts differ from prometheus/alerts.yml: %+v", rule)
	}
	if text, err = os.ReadFile("../../deploy/helm/grafana/dashboard.json"); err != nil {
		t.Fatal(err)
	}
	if got := get[*corev1.ConfigMap](t, all, "ConfigMap/pairdb-dashboard").Data["pairdb.json"]; strings.TrimSpace(got) != strings.TrimSpace(string(text)) {
		t.Error("the dashboard differs from grafana/dashboard.json")
	}
	// The alerts expect jobs that are named like the apps.
	monitor := get[*monitoringv1.ServiceMonitor](t, all, "ServiceMonitor/pairdb").Spec
	jobs := map[string]int{}
	for _, object := range all {
		if s, ok := object.(*corev1.Service); ok && slices.Contains(monitor.Selector.MatchExpressions[0].Values, s.Labels[monitor.Selector.MatchExpressions[0].Key]) {
			for _, port := range s.Spec.Ports {
				if port.Name == monitor.Endpoints[0].Port {
					jobs[s.Labels[monitor.JobLabel]]++
				}
			}
		}
	}
	if !reflect.DeepEqual(jobs, map[string]int{"coordinator": 1, "storage": 1}) {
		t.Errorf("scraped are %v", jobs)
	}
}

// Certificates are valid for the names at which pods reach each other.
func TestCertificates(t *testing.T) {
	all := render(t, "tls: {hosts: [db.example.com], secrets: {server: other}, issuerRef: {name: vault, kind: ClusterIssuer}}")
	for name, hosts := range map[string][]string{
		"server":      {"localhost", "coordinator", "coordinator.pairdb.svc", "db.example.com"},
		"coordinator": {"coordinator"},
		"storage":     {"*.storage.pairdb.svc"},
	} {
		c := get[*certmanagerv1.Certificate](t, all, "Certificate/"+name).Spec
		for _, host := range hosts {
			if !slices.Contains(c.DNSNames, host) {
				t.Errorf("%s is not valid for %s: %q", name, host, c.DNSNames)
			}
		}
		if c.IssuerRef.Name != "vault" || c.IssuerRef.Kind != "ClusterIssuer" {
			t.Errorf("%s is issued by %+v", name, c.IssuerRef)
		}
		mounted := false
		for _, pod := range templates(t, all) {
			for _, v := range pod.Spec.Volumes {
				if v.Projected != nil {
					mounted = mounted || slices.ContainsFunc(v.Projected.Sources, func(p corev1.VolumeProjection) bool { return p.Secret.Name == c.SecretName })
				}
			}
		}
		if !mounted {
			t.Errorf("no pod uses the Secret %s", c.SecretName)
		}
	}
	if all["Issuer/pairdb"] != nil {
		t.Error("there are two issuers")
	}
}
