package helm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const (
	// dnsTTL is how long a name stays outdated after its new pod is live. Go's resolver adds a cache of 5 s.
	dnsTTL = 3 * time.Second
	// outdated stands for the address of a deleted pod, and accepts no connection. The real one would lead to the next
	// pod too, because a combined pod's node listens on all addresses of the machine.
	outdated = "224.0.0.1"
)

// clusterAddress matches where a pod listens, the address of a storage pod, and that of the Service.
var clusterAddress = regexp.MustCompile(`(0\.0\.0\.0|db-storage-\d+\.[-.\w]+|db-coordinator):\d+`)

// network stands in for the pods' network, kube-proxy and a DNS cache. Each new pod gets a new loopback address, and
// finds names in its /etc/hosts. All pods share this machine's ports, so free ones replace those of the chart.
type network struct {
	t        *testing.T
	services []corev1.Service
	attached int
	ports    map[string]int32         // by POD:PORT
	proxies  map[string]*harness.Link // by SERVICE:PORT
	names    map[string]string        // the addresses in the DNS cache
}

func newNetwork(t *testing.T) *network {
	return &network{t: t, ports: map[string]int32{}, proxies: map[string]*harness.Link{}, names: map[string]string{}}
}

// attach gives a container its address and its resolver.
func (n *network) attach(c *container) {
	n.attached++
	c.ip = fmt.Sprint("127.1.0.", n.attached)
	c.ports = map[string]string{}
	for _, port := range c.spec().Ports {
		c.ports[port.Name] = n.translate(c, fmt.Sprint("0.0.0.0:", port.ContainerPort))
	}
	must.Succeed(n.t, os.Mkdir(filepath.Join(c.root, "etc"), 0o700))
	must.Succeed(n.t, os.WriteFile(filepath.Join(c.root, "etc/nsswitch.conf"), []byte("hosts: files\n"), 0o600))
	n.writeHosts(c)
}

// translate replaces the ports in an argument or a file of a container. Names stay as they are.
func (n *network) translate(c *container, text string) string {
	return clusterAddress.ReplaceAllStringFunc(text, func(address string) string {
		host, port, _ := net.SplitHostPort(address)
		if host == "0.0.0.0" {
			return fmt.Sprint(c.ip, ":", n.port(c.pod.Name+":"+port))
		}
		if pod, _, ok := strings.Cut(host, "."); ok {
			return fmt.Sprint(host, ":", n.port(pod+":"+port))
		}
		_, proxy := harness.SplitAddress(n.t, n.service(address).Address)
		return fmt.Sprint(host, ":", proxy)
	})
}

func (n *network) port(address string) int32 {
	if n.ports[address] == 0 {
		_, n.ports[address] = harness.SplitAddress(n.t, harness.FreeAddress(n.t))
	}
	return n.ports[address]
}

func (n *network) service(address string) *harness.Link {
	if n.proxies[address] == nil {
		n.proxies[address] = harness.StartLink(n.t)
	}
	return n.proxies[address]
}

// update makes the Services and the names follow the containers.
func (n *network) update(containers []*container) {
	for _, service := range n.services {
		endpoints := slices.DeleteFunc(slices.Clone(containers), func(c *container) bool {
			serves := c.ready && c.deleted.IsZero()
			return !selects(service.Spec.Selector, c.pod.Labels) || (!serves && !service.Spec.PublishNotReadyAddresses)
		})
		if service.Spec.ClusterIP != corev1.ClusterIPNone {
			n.balance(service, endpoints)
			continue
		}
		for _, c := range endpoints {
			if c.pod.Spec.Subdomain == service.Name {
				n.publish(c)
			}
		}
	}
	for _, c := range containers {
		n.writeHosts(c)
	}
}

// balance leads the next connections of a Service to one of its endpoints.
func (n *network) balance(service corev1.Service, endpoints []*container) {
	n.names[service.Name] = "127.0.0.1"
	for _, port := range service.Spec.Ports {
		target := outdated + ":1"
		if len(endpoints) > 0 {
			target = endpoints[rand.N(len(endpoints))].ports[port.TargetPort.StrVal]
		}
		n.service(fmt.Sprint(service.Name, ":", port.Port)).LeadTo(target)
	}
}

// publish updates the name of a pod in the DNS cache.
func (n *network) publish(c *container) {
	name := fmt.Sprintf("%s.%s.%s.svc", c.pod.Spec.Hostname, c.pod.Spec.Subdomain, c.pod.Namespace)
	expired := !c.liveSince.IsZero() && time.Since(c.liveSince) > dnsTTL
	switch {
	case !c.deleted.IsZero():
		n.names[name] = outdated
	case n.names[name] != outdated, expired:
		n.names[name] = c.ip
	}
}

// resolves reports whether a name leads to a container.
func (n *network) resolves(c *container) bool {
	return slices.Contains(slices.Collect(maps.Values(n.names)), c.ip)
}

func (n *network) writeHosts(c *container) {
	var hosts strings.Builder
	for _, name := range slices.Sorted(maps.Keys(n.names)) {
		fmt.Fprintln(&hosts, n.names[name], name)
	}
	if c.hosts == hosts.String() {
		return
	}
	c.hosts = hosts.String()
	file := filepath.Join(c.root, "etc/hosts")
	must.Succeed(n.t, os.WriteFile(file+".new", []byte(c.hosts), 0o600))
	must.Succeed(n.t, os.Rename(file+".new", file))
}

func selects(selector, labels map[string]string) bool {
	for key, value := range selector {
		if labels[key] != value {
			return false
		}
	}
	return true
}
