// Package helm tests the Helm chart.
package helm

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	certmanagerv1 "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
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
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/fake"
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

// cluster contains the objects that templates can look up.
type cluster []runtime.Object

func (c cluster) GetClientFor(apiVersion, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	group, err := schema.ParseGroupVersion(apiVersion)
	return fake.NewSimpleDynamicClient(scheme, c...).Resource(group.WithResource(strings.ToLower(kind) + "s")), true, err
}

// texts renders the chart's files. Values is YAML that overrides the default values.
func texts(values string, present ...runtime.Object) (map[string]string, error) {
	chart, err := loader.Load("../../deploy/helm")
	if err != nil {
		return nil, err
	}
	given, err := common.ReadValues([]byte(values))
	if err != nil {
		return nil, err
	}
	all, err := util.ToRenderValues(chart, given, common.ReleaseOptions{Name: "test", Namespace: "pairdb"}, nil)
	if err != nil {
		return nil, err
	}
	return engine.RenderWithClientProvider(chart, all, cluster(present))
}

// render returns the objects that Helm would create, and decodes them strictly: an
// unknown or repeated field, or a wrong type, is an error.
func render(t *testing.T, values string, present ...runtime.Object) objects {
	t.Helper()
	files, err := texts(values, present...)
	if err != nil {
		t.Fatal(err)
	}
	found := objects{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if !strings.HasSuffix(name, ".yaml") {
			continue
		}
		documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(files[name])))
		for {
			text, err := documents.Read()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if len(bytes.TrimSpace(text)) == 0 {
				continue
			}
			object, kind, err := decode(text)
			if err != nil {
				t.Errorf("%s: %v\n%s", name, err, text)
				continue
			}
			key := kind.Kind + "/" + object.(metav1.Object).GetName()
			if found[key] != nil {
				t.Errorf("%s exists twice", key)
			}
			found[key] = object
		}
	}
	return found
}

func names(all objects) []string { return slices.Sorted(maps.Keys(all)) }

func decode(text []byte) (runtime.Object, *schema.GroupVersionKind, error) {
	strict := json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, json.SerializerOptions{Yaml: true, Strict: true})
	return strict.Decode(text, nil, nil)
}

// A misspelt field must not be accepted as a missing one.
func TestStrictDecodingRefusesUnknownFields(t *testing.T) {
	_, _, err := decode([]byte("apiVersion: v1\nkind: Service\nmetadata: {name: s}\nspec: {publishNotReadyAdresses: true}\n"))
	if err == nil || !strings.Contains(err.Error(), "publishNotReadyAdresses") {
		t.Errorf("got %v", err)
	}
}
