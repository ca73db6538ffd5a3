package helm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

const allMonitoring = "monitoring: {serviceMonitor: true, alerts: true, dashboard: true, labels: {release: prometheus}}"

// The alerts expect jobs that are named like the components, and each pod once.
func TestPodsAreScraped(t *testing.T) {
	all := render(t, allMonitoring)
	monitor := get[*monitoringv1.ServiceMonitor](t, all, "ServiceMonitor/monitoring")
	jobs := map[string]int{}
	for _, object := range all {
		if s, ok := object.(*corev1.Service); ok && selects(monitor.Spec.Selector.MatchLabels, s.Labels) {
			for _, port := range s.Spec.Ports {
				if port.Name == monitor.Spec.Endpoints[0].Port {
					jobs[s.Labels[monitor.Spec.JobLabel]]++
				}
			}
		}
	}
	if !maps.Equal(jobs, map[string]int{"coordinator": 1, "storage": 1}) || monitor.Labels["release"] != "prometheus" {
		t.Errorf("%v scrapes %v", monitor.Labels, jobs)
	}
}

// Every metric in an alert is restricted to the label that the ServiceMonitor adds. Nothing else changes.
func TestAlertsWatchOnlyTheirRelease(t *testing.T) {
	all := render(t, allMonitoring)
	label := get[*monitoringv1.ServiceMonitor](t, all, "ServiceMonitor/monitoring").Spec.Endpoints[0].RelabelConfigs[0]
	matcher := fmt.Sprintf("%s=%q", label.TargetLabel, *label.Replacement)
	got := get[*monitoringv1.PrometheusRule](t, all, "PrometheusRule/monitoring").Spec
	rules, err := json.Marshal(got)
	must.Succeed(t, err)

	// In these queries, an underscore outside of quotes belongs to a metric or a function.
	unrestricted := regexp.MustCompile(`\b(up|\w+_\w+)($|[^\w({])|\{[^*]`)
	for _, group := range got.Groups {
		for i := range group.Rules {
			rule := &group.Rules[i]
			bare := regexp.MustCompile(`group_left|"[^"]*"`).
				ReplaceAllString(strings.ReplaceAll(rule.Expr.StrVal, matcher, "*"), "")
			if unrestricted.MatchString(bare) || rule.Labels[label.TargetLabel] != *label.Replacement {
				t.Errorf("%s is not restricted: %s", rule.Alert, rule.Expr.StrVal)
			}
			rule.Expr.StrVal = strings.NewReplacer("{"+matcher+"}", "", matcher+", ", "").Replace(rule.Expr.StrVal)
			delete(rule.Labels, label.TargetLabel)
			delete(rule.Labels, "namespace")
		}
	}
	text, err := os.ReadFile(chart + "/prometheus/alerts.yml")
	must.Succeed(t, err)
	var want monitoringv1.PrometheusRuleSpec
	must.Succeed(t, yaml.UnmarshalStrict(text, &want))
	if len(want.Groups) == 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("the alerts differ from prometheus/alerts.yml: %+v", got)
	}

	need(t, "promtool", "prometheus")
	promtool := exec.Command("promtool", "check", "rules", "/dev/stdin")
	promtool.Stdin = bytes.NewReader(rules)
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestDashboardShowsOnlyItsRelease(t *testing.T) {
	original, err := os.ReadFile(chart + "/grafana/dashboard.json")
	must.Succeed(t, err)
	dashboard := get[*corev1.ConfigMap](t, render(t, allMonitoring), "ConfigMap/dashboard")
	if len(dashboard.Data) != 1 || dashboard.Labels["grafana_dashboard"] != "1" {
		t.Fatalf("got %+v", dashboard.ObjectMeta)
	}
	for _, text := range dashboard.Data {
		queries := regexp.MustCompile(`"expr":"(?:[^"\\]|\\.)*"`).FindAllString(text, -1)
		if want := strings.Count(string(original), `"expr"`); len(queries) != want || !json.Valid([]byte(text)) {
			t.Errorf("%d of %d queries are left", len(queries), want)
		}
		for _, query := range queries {
			if n := strings.Count(query, "{"); n == 0 || n != strings.Count(query, `{pairdb=\"pairdb/db\"`) {
				t.Errorf("got %s", query)
			}
		}
	}
}

// Coordinators are probed and scraped over TLS, and separate storage nodes are not.
func TestOpsPortWithTLS(t *testing.T) {
	for _, combined := range []bool{false, true} {
		all := render(t, fmt.Sprintf("%s\ntls: {ops: true}\ncombined: %t", allMonitoring, combined))
		expect := func(pod corev1.PodTemplateSpec, https bool) {
			c := pod.Spec.Containers[0]
			for _, probe := range []*corev1.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
				if probe != nil && (probe.HTTPGet.Scheme == corev1.URISchemeHTTPS) != https {
					t.Errorf("%v has the probe %v", pod.Labels, probe)
				}
			}
			if (pod.Annotations["prometheus.io/scheme"] == "https") != https {
				t.Errorf("%v has the annotations %v", pod.Labels, pod.Annotations)
			}
		}
		expect(get[*appsv1.StatefulSet](t, all, "StatefulSet/storage").Spec.Template, combined)
		if !combined {
			expect(get[*appsv1.Deployment](t, all, "Deployment/coordinator").Spec.Template, true)
		}
		config := fmt.Sprint(get[*corev1.ConfigMap](t, all, "ConfigMap/coordinator").Data)
		if !strings.Contains(config, ":9090\"\n\n  tls {") {
			t.Errorf("the ops port has no TLS:\n%s", config)
		}
		ports := get[*corev1.Service](t, all, "Service/coordinator-pods").Spec.Ports
		e := get[*monitoringv1.ServiceMonitor](t, all, "ServiceMonitor/monitoring").Spec.Endpoints[1]
		if e.Port != ports[len(ports)-1].Name || *e.TLSConfig.ServerName != "db-coordinator" ||
			e.TLSConfig.CA.Secret.Name != "db-server-tls" || len(e.RelabelConfigs) != 1 {
			t.Errorf("%+v scrapes %+v", e, ports)
		}
	}
}

func TestPrometheusGetsTheTokenOfAMonitor(t *testing.T) {
	for _, tls := range []bool{false, true} {
		all := render(t, fmt.Sprintf("%s\ntls: {ops: %t}", allMonitoring, tls))
		endpoints := get[*monitoringv1.ServiceMonitor](t, all, "ServiceMonitor/monitoring").Spec.Endpoints
		given := endpoints[len(endpoints)-1].Authorization
		if given == nil || given.Credentials.Name != "db" || given.Credentials.Key != "monitor.token" {
			t.Errorf("with tls.ops %t, the coordinators are scraped with %+v", tls, given)
		}
		if tls && endpoints[0].Authorization != nil {
			t.Error("the token is sent without TLS, although only storage nodes lack it")
		}
	}
}
