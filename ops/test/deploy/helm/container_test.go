package helm

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// container is the process of a pod. Like the image, its root directory has only the program and the volumes.
type container struct {
	*harness.Process
	pod   corev1.Pod
	root  string
	ip    string
	ports map[string]string // addresses, by the names of the ports
	hosts string            // the contents of /etc/hosts

	liveSince time.Time
	ready     bool
	probed    time.Time
	failures  int32 // of consecutive probes

	deleted    time.Time
	terminated bool
}

// containerRuntime starts containers.
type containerRuntime struct {
	*namespace
	network *network
	chroot  []string          // the command
	image   string            // a directory with the program
	claims  map[string]string // the directories of persistent volumes, by claim
}

func newContainerRuntime(n *namespace, network *network) *containerRuntime {
	r := &containerRuntime{namespace: n, network: network, image: n.t.TempDir(), claims: map[string]string{}}
	r.chroot = []string{"/usr/sbin/chroot"}
	if os.Getuid() != 0 {
		r.chroot = slices.Insert(r.chroot, 0, "unshare", "--map-root-user")
	}
	must.Succeed(n.t, drivers.Run(exec.Command("cp", harness.Program(), filepath.Join(r.image, "coordinator"))))
	trial := exec.Command("env", slices.Concat(r.chroot, []string{r.image, "/coordinator", "version"})...)
	drivers.Need(n.t, "Linux, as root or with user namespaces", drivers.Run(trial))
	return r
}

func (r *containerRuntime) start(pod corev1.Pod) *container {
	c := &container{pod: pod, root: r.t.TempDir()}
	must.Succeed(r.t, os.Link(filepath.Join(r.image, "coordinator"), filepath.Join(c.root, "coordinator")))
	r.network.attach(c)
	for _, mount := range c.spec().VolumeMounts {
		i := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
		r.mount(c, pod.Spec.Volumes[i], filepath.Join(c.root, mount.MountPath))
	}

	command := []string{"-i"}
	var references []string
	for name, value := range r.environment(pod) {
		command = append(command, name+"="+value)
		references = append(references, "$("+name+")", value)
	}
	command = slices.Concat(command, r.chroot, []string{c.root, "/coordinator"})
	for _, arg := range c.spec().Args {
		command = append(command, r.network.translate(c, strings.NewReplacer(references...).Replace(arg)))
	}
	c.Process = harness.StartProgram(r.t, "env", nil, command...)
	c.Ops = c.ports["ops"]
	return c
}

func (r *containerRuntime) mount(c *container, volume corev1.Volume, dir string) {
	source := r.t.TempDir()
	if claim := volume.PersistentVolumeClaim; claim != nil {
		source = cmp.Or(r.claims[claim.ClaimName], source)
		r.claims[claim.ClaimName] = dir
	}
	must.Succeed(r.t, os.MkdirAll(filepath.Dir(dir), 0o700))
	must.Succeed(r.t, os.Rename(source, dir))
	for name, text := range r.files(volume) {
		must.Succeed(r.t, os.WriteFile(filepath.Join(dir, name), []byte(r.network.translate(c, text)), 0o440))
	}
}

func (c *container) spec() *corev1.Container { return &c.pod.Spec.Containers[0] }

func (c *container) ended() bool {
	select {
	case <-c.Done:
		return true
	default:
		return false
	}
}

// probe runs the probes that are due. An unready container is probed at each call, which is the worst case for a drain.
func (c *container) probe() {
	if c.liveSince.IsZero() {
		if !c.passes(c.spec().StartupProbe) || !c.passes(c.spec().LivenessProbe) {
			return
		}
		c.liveSince = time.Now()
	}

	readiness := c.spec().ReadinessProbe
	if c.ready && (readiness == nil || time.Since(c.probed) < seconds(readiness.PeriodSeconds)) {
		return
	}
	c.probed = time.Now()
	if c.passes(readiness) {
		c.ready = true
		c.failures = 0
		return
	}
	c.failures++
	c.ready = c.ready && c.failures < readiness.FailureThreshold
}

func (c *container) passes(probe *corev1.Probe) bool {
	if probe == nil {
		return true
	}
	client := http.Client{Timeout: seconds(probe.TimeoutSeconds), Transport: &http.Transport{DisableKeepAlives: true}}
	get := probe.HTTPGet
	response, err := client.Get(fmt.Sprintf("%s://%s%s", get.Scheme, c.ports[get.Port.StrVal], get.Path))
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func seconds[T int32 | int64](count T) time.Duration { return time.Duration(count) * time.Second }

func (n *namespace) environment(pod corev1.Pod) map[string]string {
	variables := map[string]string{}
	for _, source := range pod.Spec.Containers[0].EnvFrom {
		for name, value := range n.secret(source.SecretRef.Name) {
			variables[name] = string(value)
		}
	}
	for _, v := range pod.Spec.Containers[0].Env {
		switch from := v.ValueFrom; {
		case from == nil:
			variables[v.Name] = v.Value
		case from.SecretKeyRef != nil:
			variables[v.Name] = string(n.secret(from.SecretKeyRef.Name)[from.SecretKeyRef.Key])
		case from.FieldRef.FieldPath == "metadata.name":
			variables[v.Name] = pod.Name
		default:
			variables[v.Name] = pod.Labels[strings.TrimSuffix(strings.TrimPrefix(from.FieldRef.FieldPath,
				"metadata.labels['"), "']")]
		}
	}
	return variables
}

func (n *namespace) secret(name string) map[string][]byte {
	return fetch[corev1.Secret](n, "secrets/"+name).Data
}

// files returns the contents of a volume, by name.
func (n *namespace) files(volume corev1.Volume) map[string]string {
	if volume.ConfigMap != nil {
		return fetch[corev1.ConfigMap](n, "configmaps/"+volume.ConfigMap.Name).Data
	}
	files := map[string]string{}
	for _, source := range cmp.Or(volume.Projected, new(corev1.ProjectedVolumeSource)).Sources {
		for _, item := range source.Secret.Items {
			text, ok := n.secret(source.Secret.Name)[item.Key]
			if !ok {
				n.t.Fatalf("the Secret %s has no key %s", source.Secret.Name, item.Key)
			}
			files[item.Path] = string(text)
		}
	}
	return files
}
