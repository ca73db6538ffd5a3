package helm

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	certmanagerv1 "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestChartPassesLint(t *testing.T) {
	if _, err := helm(t, "", "lint", "--strict", chart); err != nil {
		t.Error(err)
	}
}

func TestChartHasTheVersionOfTheProgram(t *testing.T) {
	version := get[*appsv1.Deployment](t, render(t, ""), "Deployment/coordinator").Labels["app.kubernetes.io/version"]
	if out, _, _ := harness.RunCommand(t, nil, "version"); version == "" || !strings.Contains(out, version) {
		t.Errorf("the chart has the appVersion %q, and the program says: %s", version, out)
	}
}

func TestDefaultObjects(t *testing.T) {
	want := []string{
		"Certificate/authority", "Certificate/coordinator", "Certificate/server", "Certificate/storage",
		"ConfigMap/coordinator",
		"Deployment/coordinator", "HorizontalPodAutoscaler/coordinator", "Issuer/authority", "Issuer/self-signed",
		"Job/scale-down-check",
		"NetworkPolicy/coordinator", "NetworkPolicy/jobs", "NetworkPolicy/storage", "PodDisruptionBudget/coordinator",
		"PodDisruptionBudget/storage",
		"Service/coordinator", "Service/coordinator-pods", "Service/storage", "ServiceAccount/coordinator",
		"ServiceAccount/storage", "StatefulSet/storage",
		"ValidatingAdmissionPolicy/pairdb.pairdb.db-storage",
		"ValidatingAdmissionPolicyBinding/pairdb.pairdb.db-storage",
	}
	if got := names(render(t, "")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	// What can be left out.
	less := names(render(t, "{tls: {certManager: false}, networkPolicy: {enabled: false}, storage: {guard: helm}}"))
	if want := slices.DeleteFunc(want, func(name string) bool {
		return strings.HasPrefix(name, "Certificate/") || strings.HasPrefix(name, "Issuer/") ||
			strings.HasPrefix(name, "NetworkPolicy/") || strings.HasPrefix(name, "ValidatingAdmissionPolicy")
	}); !slices.Equal(less, want) {
		t.Errorf("got %q, want %q", less, want)
	}
}

func TestCoordinatorsReachWhatTheValuesName(t *testing.T) {
	for values, want := range map[string][]int{
		`auth: 'jwt { jwks_url = "https://login.example.com/keys:1" }'`:             {443},
		`auth: "jwks_url = \"http://[::1]/\"\njwks_url=\"https://a.example:8443\""`: {80, 8443},
		`config: 'jwks_url = "https://kubernetes.default.svc/openid/v1/jwks"'`:      {443, 6443},
		`auth: '# jwks_url = "https://login.example.com/keys"'`:                     {},
		`extraConfig: 'tracing { endpoint = "collector:4317" }'`:                    {4317},
		`env: {DATABASE_PORT: 6432, REDIS_PORT: {secretKeyRef: {name: a, key: b}}}`: {6432},
	} {
		var got []int
		policy := get[*networkingv1.NetworkPolicy](t, render(t, values), "NetworkPolicy/coordinator")
		for _, port := range policy.Spec.Egress[1].Ports {
			got = append(got, port.Port.IntValue())
		}
		if !slices.Equal(got, append([]int{53, 53, 5432, 6379}, want...)) {
			t.Errorf("%s opens %d", values, got)
		}
	}
}

func TestValuesReachTheirObjects(t *testing.T) {
	all := render(t, `
image: registry.example.com/pairdb:1
secret: mine
stores: {idempotency: redis}
env: {DATABASE_HOST: db, DATABASE_PORT: 6432, LARGE: 10000000, REDIS_PASSWORD: {secretKeyRef: {name: other, key: k}}}
config: "node_id = \"auto\" # {{ mine }}"
coordinator: {minReplicas: 3, maxReplicas: 4, files: [jwks.json], resources: {limits: {memory: 3Gi}}}
storage: {replicas: 7, size: 1Ti, storageClass: fast, requireZones: true, args: [-watch-log=128], resources: {limits: {memory: 5Gi}}}
networkPolicy: {egressPorts: [6432]}
`)
	coordinator := templates(t, all)["coordinator"].Spec.Containers[0]
	storage := templates(t, all)["storage"].Spec.Containers[0]
	nodes := get[*appsv1.StatefulSet](t, all, "StatefulSet/storage").Spec
	scaling := get[*autoscalingv2.HorizontalPodAutoscaler](t, all, "HorizontalPodAutoscaler/coordinator").Spec
	config := get[*corev1.ConfigMap](t, all, "ConfigMap/coordinator").Data["coordinator.hcl"]
	own, _, _ := strings.Cut(config, "\nstorage_node ")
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
		"image": {
			coordinator.Image + " " + storage.Image, "registry.example.com/pairdb:1 registry.example.com/pairdb:1",
		},
		"environment": {
			env, map[string]string{
				"DATABASE_PASSWORD": "mine", "REDIS_PASSWORD": "other", "LARGE": "10000000", "DATABASE_HOST": "db",
				"DATABASE_PORT":    "6432",
				"COORDINATOR_ZONE": "metadata.labels['topology.kubernetes.io/zone']",
			},
		},
		"configuration": {own, "node_id = \"auto\" # {{ mine }}\n"},
		"coordinators":  {[]int32{*scaling.MinReplicas, scaling.MaxReplicas}, []int32{3, 4}},
		"memory": {
			coordinator.Resources.Limits.Memory().String() + " " + storage.Resources.Limits.Memory().String(),
			"3Gi 5Gi",
		},
		"nodes": {*nodes.Replicas, int32(7)},
		"volume": {
			nodes.VolumeClaimTemplates[0].Spec.Resources.Requests.Storage().String() + " " +
				*nodes.VolumeClaimTemplates[0].Spec.StorageClassName, "1Ti fast",
		},
		"zones":     {string(nodes.Template.Spec.TopologySpreadConstraints[0].WhenUnsatisfiable), "DoNotSchedule"},
		"arguments": {storage.Args[len(storage.Args)-1], "-watch-log=128"},
		"egress": {
			get[*networkingv1.NetworkPolicy](t, all,
				"NetworkPolicy/coordinator").Spec.Egress[1].Ports[2].Port.IntValue(), 6432,
		},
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
	before := annotations("")
	if reflect.DeepEqual(before, annotations("config: new")) ||
		!reflect.DeepEqual(before, annotations("storage: {replicas: 4}")) {
		t.Errorf("the annotations are %v", before)
	}
}

func TestInvalidValuesAreRejected(t *testing.T) {
	for values, want := range map[string]string{
		"storage: {replica: 5}":                    "at '/storage': additional properties 'replica' not allowed",
		"storage: {replicas: 0}":                   "at '/storage/replicas': minimum: got 0, want 1",
		"storage: {replicas: three}":               "at '/storage/replicas': got string, want integer",
		"storage: {size: 50GB}":                    "at '/storage/size': '50GB' does not match pattern",
		"backup: {url: /backups}":                  "at '/backup/url'",
		"backup: {keep: 1d12h}":                    "at '/backup/keep'",
		"storage: {replicas: null}":                "'replicas'",
		"stores: {idempotency: postgres}":          "at '/stores/idempotency'",
		"stores: {postgresCA: ca.pem}":             "rename the key",
		"backup: {every: 30s}":                     "at '/backup/every'",
		"backup: {url: 's3://b/', keep: ''}":       "needs backup.keep",
		"backup: {keep: 6m}":                       "at '/backup/keep'",
		"backup: {keep: 0d}":                       "at '/backup/keep'",
		"backup: {keep: a month}":                  "at '/backup/keep'",
		"backup: {recipients: [AGE-SECRET-KEY-1]}": "at '/backup/recipients/0'",
		"pods: {nodeselector: {}}":                 "additional properties 'nodeselector' not allowed",
		"coordinator: {minReplicas: 11}":           "greater than coordinator.maxReplicas",
		"monitoring: {alerts: true}":               "need monitoring.serviceMonitor",
		"env: {database-host: x}":                  "'database-host' does not match pattern",
		"tls: {issuerRef: {kind: Issuer}}":         "at '/tls/issuerRef': properties 'name' required, if 'kind' exists",
		"tls: {secrets: {server: Upper Case}}":     "at '/tls/secrets/server': 'Upper Case' does not match pattern",
		"networkPolicy: {egressPorts: [0]}":        "at '/networkPolicy/egressPorts/0': minimum: got 0, want 1",
		"monitoring: {alerts: 'yes'}":              "at '/monitoring/alerts': got string, want boolean",
	} {
		if _, err := manifests(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", values, err, want)
		}
	}
}

func TestUpgradeNeedsTheFilesOfItsConfiguration(t *testing.T) {
	const auth = `auth: 'jwt { jwks_file = "/run/secrets/pairdb/keys" }'`
	for values, passes := range map[string]bool{
		auth:                                    false,
		auth + "\ncoordinator: {files: [keys]}": true,
		`extraConfig: '# "/run/secrets/pairdb/keys"'`: true,
	} {
		_, err := helm(t, values, "template", "db", chart, "--is-upgrade", "--values", "-")
		if (err == nil) != passes || (err != nil && !strings.Contains(err.Error(), "add it to coordinator.files")) {
			t.Errorf("%s: got %v", values, err)
		}
	}
}

// Helm accepts these names. The API server would reject the Services after it has created the rest.
func TestReleaseNamesThatNoServiceCanHave(t *testing.T) {
	for _, name := range []string{"1st", "db.prod"} {
		_, err := helm(t, "", "template", name, chart)
		if err == nil || !strings.Contains(err.Error(), "set fullnameOverride") {
			t.Errorf("%s: %v", name, err)
		}
	}
	_, err := helm(t, "", "template", "db.prod", chart, "--set", "fullnameOverride=db")
	must.Succeed(t, err)
}

func TestSettingsOfPodsReachAllPods(t *testing.T) {
	values := strings.Replace(everything, "storage: {",
		`storage: {pods: {nodeSelector: {disk: ssd}, labels: {app.kubernetes.io/component: x},
  affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}}}, `, 1)
	for app, pod := range allTemplates(t, render(t, values)) {
		spec := pod.Spec
		got := fmt.Sprintln(pod.Labels["team"], pod.Labels["app.kubernetes.io/component"],
			pod.Annotations["prometheus.io/scrape"], spec.NodeSelector["pool"],
			spec.Tolerations[0].Key, spec.PriorityClassName, spec.ImagePullSecrets[0].Name,
			spec.Containers[0].VolumeMounts[0].MountPath,
			slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == "extra" }))
		if want := "data " + app + " false data data system-cluster-critical registry /extra true\n"; got != want {
			t.Errorf("got %swant %s", got, want)
		}
		if own := app == "storage"; (spec.NodeSelector["disk"] == "ssd") != own || (spec.Affinity != nil) != own ||
			(own && len(spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution) != 2) {
			t.Errorf("%s has %v and %v", app, spec.NodeSelector, spec.Affinity)
		}
	}
}

func TestProgramAcceptsEveryConfiguration(t *testing.T) {
	trial, err := os.ReadFile(chart + "/values-trial.yaml")
	must.Succeed(t, err)
	for values, want := range map[string]string{
		string(trial):                        `idempotency "cluster"`,
		"stores: {postgresCA: postgres.pem}": "/postgres.pem",
		"stores: {}":                         `idempotency "cluster"`,
		"env: {REDIS_HOST: cache}":           `idempotency "redis"`,
		"stores: {idempotency: redis, redisMayLoseRecords: true}": "may_lose_records = true",
		"stores: {redisCA: redis.pem}":                            "/redis.pem",
		"service: {redis: false, http: false}":                    "}\n\nstorage {",
		`auth: 'jwt { jwks_file = "jwks" }'`:                      "jwks_file",

		`extraConfig: 'storage_node "db-storage-1" { address = "own:1" }'`: "db-storage-2.db-storage.pairdb.svc:7000",
	} {
		text := get[*corev1.ConfigMap](t, render(t, values), "ConfigMap/coordinator").Data["coordinator.hcl"]
		file := filepath.Join(t.TempDir(), "c.hcl")
		must.Succeed(t, os.WriteFile(file, []byte(text), 0o600))
		if _, said, code := harness.RunCommand(t, nil, "validate", file); code != 0 || !strings.Contains(text, want) {
			t.Errorf("%s: %s\n%s", values, said, text)
		}
	}
}

// Certificates are valid for the names at which pods reach each other, and for the default address of commands.
func TestCertificates(t *testing.T) {
	all := render(t, "tls: {hosts: [db.example.com], secrets: {server: other}, issuerRef: {name: vault, kind: "+
		"ClusterIssuer}}")
	for name, hosts := range map[string][]string{
		"server":      {"localhost", "127.0.0.1", "db-coordinator", "db-coordinator.pairdb.svc", "db.example.com"},
		"coordinator": {"coordinator"},
		"storage":     {"*.db-storage.pairdb.svc"},
	} {
		c := get[*certmanagerv1.Certificate](t, all, "Certificate/"+name).Spec
		for _, host := range hosts {
			if !slices.Contains(c.DNSNames, host) && !slices.Contains(c.IPAddresses, host) {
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
					mounted = mounted || slices.ContainsFunc(v.Projected.Sources, func(p corev1.VolumeProjection) bool {
						return p.Secret.Name == c.SecretName
					})
				}
			}
		}
		if !mounted {
			t.Errorf("no pod uses the Secret %s", c.SecretName)
		}
	}
	if all["Issuer/authority"] != nil {
		t.Error("there are two issuers")
	}
}
