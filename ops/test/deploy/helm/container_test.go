package helm

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// machine stands in for a kubelet and the network. It runs a pod as a process, with a
// directory for each volume, and a loopback address for each port.
type machine struct {
	*namespace
	hosts  map[string]string // local addresses, by those in the cluster
	claims map[string]string // directories of persistent volumes, by claim
}

// command returns the arguments of env(1) that run a pod's container.
func (m *machine) command(pod corev1.Pod) []string {
	container := pod.Spec.Containers[0]
	variables := m.environment(pod)
	expand := func(text string) string {
		for name, value := range variables {
			text = strings.ReplaceAll(text, "$("+name+")", value)
		}
		return text
	}
	var pairs []string
	for _, port := range container.Ports {
		local := m.address(pod, port.ContainerPort)
		pairs = append(pairs, fmt.Sprint("0.0.0.0:", port.ContainerPort), local)
		m.expose(pod, port, local)
	}
	dirs := map[string]string{}
	for _, volume := range pod.Spec.Volumes {
		dirs[volume.Name] = m.directory(volume)
	}
	for _, mount := range container.VolumeMounts {
		pairs = append(pairs, mount.MountPath, dirs[mount.Name])
	}
	for address, local := range m.hosts {
		pairs = append(pairs, address, local)
	}
	local := strings.NewReplacer(pairs...)
	for _, volume := range pod.Spec.Volumes {
		for name, text := range m.files(volume) {
			must.Succeed(m.t, os.WriteFile(filepath.Join(dirs[volume.Name], name), []byte(local.Replace(text)), 0o600))
		}
	}
	// The rest of a pod's file system is read-only.
	command := []string{"-i", "TMPDIR=" + cmp.Or(dirs["tmp"], os.DevNull)}
	for name, value := range variables {
		command = append(command, name+"="+value)
	}
	command = append(command, harness.Program())
	for _, arg := range container.Args {
		command = append(command, local.Replace(expand(arg)))
	}
	return command
}

// address returns the local address of a pod's port. A pod with a name in the DNS keeps its addresses.
func (m *machine) address(pod corev1.Pod, port int32) string {
	if pod.Spec.Subdomain == "" {
		return harness.FreeAddress(m.t)
	}
	name := fmt.Sprintf("%s.%s.%s.svc:%d", pod.Spec.Hostname, pod.Spec.Subdomain, m.name, port)
	if m.hosts[name] == "" {
		m.hosts[name] = harness.FreeAddress(m.t)
	}
	return m.hosts[name]
}

func (m *machine) directory(volume corev1.Volume) string {
	claim := volume.PersistentVolumeClaim
	if claim == nil {
		return m.t.TempDir()
	}
	if m.claims[claim.ClaimName] == "" {
		m.claims[claim.ClaimName] = m.t.TempDir()
	}
	return m.claims[claim.ClaimName]
}

// expose makes the Services that select a pod lead to one of its ports.
func (m *machine) expose(pod corev1.Pod, port corev1.ContainerPort, local string) {
	for _, service := range fetch[corev1.ServiceList](m.namespace, "services").Items {
		for _, p := range service.Spec.Ports {
			if service.Spec.ClusterIP != corev1.ClusterIPNone && selects(service.Spec.Selector, pod.Labels) &&
				p.TargetPort.StrVal == port.Name {
				m.hosts[fmt.Sprint(service.Name, ":", p.Port)] = local
			}
		}
	}
}

func (m *machine) environment(pod corev1.Pod) map[string]string {
	variables := map[string]string{}
	for _, source := range pod.Spec.Containers[0].EnvFrom {
		for name, value := range m.secret(source.SecretRef.Name) {
			variables[name] = string(value)
		}
	}
	for _, v := range pod.Spec.Containers[0].Env {
		switch from := v.ValueFrom; {
		case from == nil:
			variables[v.Name] = v.Value
		case from.SecretKeyRef != nil:
			variables[v.Name] = string(m.secret(from.SecretKeyRef.Name)[from.SecretKeyRef.Key])
		case from.FieldRef.FieldPath == "metadata.name":
			variables[v.Name] = pod.Name
		default:
			variables[v.Name] = pod.Labels[strings.TrimSuffix(strings.TrimPrefix(from.FieldRef.FieldPath,
				"metadata.labels['"), "']")]
		}
	}
	return variables
}

func (m *machine) secret(name string) map[string][]byte {
	return fetch[corev1.Secret](m.namespace, "secrets/"+name).Data
}

// files returns the contents of a volume, by name.
func (m *machine) files(volume corev1.Volume) map[string]string {
	if volume.ConfigMap != nil {
		return fetch[corev1.ConfigMap](m.namespace, "configmaps/"+volume.ConfigMap.Name).Data
	}
	files := map[string]string{}
	for _, source := range cmp.Or(volume.Projected, new(corev1.ProjectedVolumeSource)).Sources {
		for _, item := range source.Secret.Items {
			text, ok := m.secret(source.Secret.Name)[item.Key]
			if !ok {
				m.t.Fatalf("the Secret %s has no key %s", source.Secret.Name, item.Key)
			}
			files[item.Path] = string(text)
		}
	}
	return files
}

// serve starts the pod of a server.
func (m *machine) serve(pod corev1.Pod) *harness.Process {
	return harness.StartProgram(m.t, "env", harness.ServingLine, m.command(pod)...)
}

// ready waits until the process of a pod passes its probes.
func (m *machine) ready(pod corev1.Pod, p *harness.Process) {
	for _, probe := range []*corev1.Probe{pod.Spec.Containers[0].LivenessProbe, pod.Spec.Containers[0].ReadinessProbe} {
		eventually(m.t, func() error {
			if code, body := harness.HTTPGet(m.t, "http://"+p.Ops+probe.HTTPGet.Path); code != http.StatusOK {
				return fmt.Errorf("%s of %s: %d %s", probe.HTTPGet.Path, pod.Name, code, body)
			}
			return nil
		})
	}
}

// finish runs the pod of a Job, and reports its end to the API server.
func (m *machine) finish(pod corev1.Pod) (output string, err error) {
	out, err := exec.CommandContext(m.t.Context(), "env", m.command(pod)...).CombinedOutput()
	phase := corev1.PodSucceeded
	if err != nil {
		phase = corev1.PodFailed
	}
	must.Succeed(m.t, m.call(http.MethodPatch, m.path("pods/"+pod.Name+"/status"),
		fmt.Sprintf(`{"status": {"phase": %q}}`, phase), nil))
	return string(out), err
}

func selects(selector, labels map[string]string) bool {
	for key, value := range selector {
		if labels[key] != value {
			return false
		}
	}
	return true
}
