// Package scaffold writes the files of a new cluster, for "coordinator init": an authority, an administrator's token,
// a folder for each host, and the environment of clients.
//
// The package uses no network, and resolves no name. Cluster.Write replaces no file, and leaves nothing behind if it
// fails. Add extends those files by further hosts, and Replace gives a host's place to another. Both keep the
// operator's edits, delete nothing, and change one file in one step, so they can be repeated after an interruption.
//
// The tests run the command: go test ./ops/cli -run Init
package scaffold

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

// Replicas is the replication factor of the first tenant, unless the cluster has fewer hosts.
const Replicas = 3

// Cluster describes a new cluster, in which each host runs a coordinator and a storage node in one process.
type Cluster struct {
	Dir      string // Dir is the absolute path of the existing directory that gets the files.
	Postgres string // Postgres is the URL of the metadata store, without a password.
	Password string // Password is that of Postgres.
	// Hosts are DNS names or IP addresses. Loopback addresses make a trial on this machine, with its data in Dir.
	Hosts []string
}

// Check returns the first mistake in the description. The error quotes neither the URL nor the password.
func (c Cluster) Check() error {
	scheme, rest, _ := strings.Cut(c.Postgres, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		return errors.New("-postgres must have the form postgres://USER@HOST:PORT/DATABASE, without a password")
	}
	// All up to the last @ counts as the user, because a password such as 12/ab looks like a port and a path.
	user := rest[:max(strings.LastIndexByte(rest, '@'), 0)]
	_, query, _ := strings.Cut(rest, "?")
	parameters, _ := url.ParseQuery(query) // The other parameters are the driver's to judge.
	switch {
	case strings.ContainsAny(user, ":/?#") || parameters.Has("password"):
		return errors.New("-postgres contains a password; remove it there, and set $DATABASE_PASSWORD")
	case c.Password == "" || strings.ContainsAny(c.Password, "\r\n"):
		return errors.New("$DATABASE_PASSWORD must hold the password of Postgres, in one line")
	}
	return CheckHosts(c.Hosts)
}

// CheckHosts returns the first mistake in a list of hosts.
func CheckHosts(hosts []string) error {
	if len(hosts) == 0 {
		return errors.New("a cluster needs a host")
	}
	seen := map[string]bool{}
	for _, host := range hosts {
		switch {
		case !isHost(host):
			return fmt.Errorf("%q is no host; want one DNS name or IP address, without a port or brackets", host)
		case seen[canonical(host)]:
			return fmt.Errorf("the host %s is given twice; for a trial, use 127.0.0.2 127.0.0.3 127.0.0.4", host)
		}
		if err := checkReach(hosts[0], host); err != nil {
			return err
		}
		seen[canonical(host)] = true
	}
	return nil
}

func checkReach(a, b string) error {
	if isLoopback(a) != isLoopback(b) {
		return fmt.Errorf("%s and %s cannot reach each other: only one is a loopback address", a, b)
	}
	return nil
}

// canonical returns the same text for all spellings of a host.
func canonical(host string) string {
	if ip := net.ParseIP(host); ip != nil {
		return ip.String()
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

func sameHost(a, b string) bool { return canonical(a) == canonical(b) }

// isHost reports whether a name or an address can lead to one machine.
func isHost(host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		return !ip.IsUnspecified() && !ip.IsMulticast() && !ip.Equal(net.IPv4bcast)
	}
	// No top-level domain is a number, so such a name is a port or a mistyped address.
	labels := strings.Split(strings.TrimSuffix(host, "."), ".")
	numeric := strings.Trim(labels[len(labels)-1], "0123456789") == ""
	looseHyphen := slices.ContainsFunc(labels, func(label string) bool { return strings.Trim(label, "-") != label })
	return certs.ValidName(host) && labels[0] != "*" && !numeric && !looseHyphen
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

const nodePrefix = "storage-"

// nodeID returns the id of the storage node on the host with an index in Cluster.Hosts.
func nodeID(index int) string { return fmt.Sprint(nodePrefix, index+1) }
