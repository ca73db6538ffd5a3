// Package helm tests the Helm chart.
package helm

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	certmanagerv1 "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// objects contains the decoded manifests by kind and name.
type objects map[string]runtime.Object

var scheme = runtime.NewScheme()

func init() {
	for _, add := range []func(*runtime.Scheme) error{
		appsv1.AddToScheme, autoscalingv2.AddToScheme, batchv1.AddToScheme, corev1.AddToScheme, networkingv1.AddToScheme, policyv1.AddToScheme,
		certmanagerv1.AddToScheme, monitoringv1.AddToScheme,
	} {
		if err := add(scheme); err != nil {
			panic(err)
		}
	}
}

const chart = "../../deploy/helm"

// helm runs the helm program, and returns its standard output.
func helm(t *testing.T, stdin string, args ...string) (string, error) {
	t.Helper()
	if _, err := exec.LookPath("helm"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("CI needs helm: %v", err)
		}
		t.Skip("NOT CHECKED: helm is not on PATH (conda-forge: kubernetes-helm)")
	}
	var errs strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", append(args, "--namespace", "pairdb")...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("helm: %w\n%s%s", err, out, &errs)
	}
	return string(out), nil
}

// manifests renders the chart in dir. Values is YAML that overrides the default values.
func manifests(t *testing.T, dir, values string) (string, error) {
	t.Helper()
	return helm(t, values, "template", "test", dir, "--values", "-")
}

// render returns the objects that Helm would create, and decodes them strictly: an
// unknown or repeated field, or a wrong type, is an error.
func render(t *testing.T, values string) objects {
	t.Helper()
	return renderChart(t, chart, values)
}

func renderChart(t *testing.T, dir, values string) objects {
	t.Helper()
	all, err := manifests(t, dir, values)
	if err != nil {
		t.Fatal(err)
	}
	found := objects{}
	documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(all)))
	for {
		text, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return found
		}
		if err != nil {
			t.Fatal(err)
		}
		object, kind, err := decode(text)
		if err != nil {
			t.Errorf("%v\n%s", err, text)
			continue
		}
		key := kind.Kind + "/" + object.(metav1.Object).GetName()
		if found[key] != nil {
			t.Errorf("%s exists twice", key)
		}
		found[key] = object
	}
}

func names(all objects) []string { return slices.Sorted(maps.Keys(all)) }

func decode(text []byte) (runtime.Object, *schema.GroupVersionKind, error) {
	strict := json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, json.SerializerOptions{Yaml: true, Strict: true})
	return strict.Decode(text, nil, nil)
}

// A misspelt field must not be accepted as a missing one.
func TestStrictDecodingRejectsUnknownFields(t *testing.T) {
	_, _, err := decode([]byte("apiVersion: v1\nkind: Service\nmetadata: {name: s}\nspec: {publishNotReadyAdresses: true}\n"))
	if err == nil || !strings.Contains(err.Error(), "publishNotReadyAdresses") {
		t.Errorf("got %v", err)
	}
}
