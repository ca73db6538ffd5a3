package scaffold

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

// replacedDir gets the folders of replaced hosts, as OLD-by-NEW. They cannot stay in hostsDir, over which operators
// loop, and are not deleted, because that of a trial has data. The name tells a repeated call from a mistake.
const (
	replacedDir = "replaced"
	replacedBy  = "-by-"
)

// Replacement is the result of Replace.
type Replacement struct {
	*directory
	old     *folder   // old is the folder of the old host, in hostsDir or in replacedDir.
	retired string    // retired is where that folder belongs, relative to the directory.
	host    string    // host is the new host.
	node    nodeBlock // node has the new address, or is zero if the host is only a coordinator.
	resumed bool      // resumed is set if an earlier call has moved the old folder.
	exists  bool      // exists is set if an earlier call has completed the new folder.
}

// CheckReplacement returns the first mistake in the hosts of a replacement.
func CheckReplacement(oldHost, newHost string) error {
	if sameHost(oldHost, newHost) {
		return errors.New("a machine at the same address needs no new files; copy the folder of the old one to it")
	}
	return CheckHosts([]string{oldHost, newHost})
}

// Replace gives the settings and the storage node of a host to a new host, in the directory that Cluster.Write has
// filled. The hosts have passed CheckReplacement.
// A repeated call completes what an interrupted one has left, and changes nothing else.
func Replace(dir, oldHost, newHost string) (*Replacement, error) {
	d, err := openDirectory(dir)
	if err != nil {
		return nil, err
	}
	defer d.lock.Close()

	r := &Replacement{directory: d, host: newHost}
	if err := r.findOld(oldHost); err != nil {
		return nil, err
	}
	if err := r.check(); err != nil {
		return nil, err
	}
	if f := r.folderOf(newHost); f != nil {
		r.host = f.host
		r.exists = true
	}
	if r.old.node.id != "" {
		r.node = nodeBlock{id: r.old.node.id, host: r.host, port: r.old.node.port}
	}

	// The old folder moves before the new one is complete, so that two hosts never have one node.
	if err := runSteps(r.certifyHost, r.retire, r.writeFolder, r.changeBlocks, r.changeAddresses); err != nil {
		return nil, err
	}
	return r, nil
}

// findOld finds the folder of the old host, also if an earlier call has moved it.
func (r *Replacement) findOld(host string) (err error) {
	r.retired = filepath.Join(replacedDir, canonical(host)+replacedBy+canonical(r.host))
	r.old = r.folderOf(host)
	if r.old != nil {
		return nil
	}

	r.resumed = true
	if r.old, err = readFolder(filepath.Join(r.dir, r.retired), host); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if line := r.succession(host); len(line) > 1 {
		// Only the last replacement can be repeated, because the node has left the hosts before.
		previous, latest := line[len(line)-2], line[len(line)-1]
		return fmt.Errorf("%s was replaced by %s already; "+
			"if that was interrupted, run: coordinator init -replace %s %s; "+
			"to replace %[4]s, run: coordinator init -replace %[4]s NEW",
			host, strings.Join(line[1:], ", then by "), previous, latest)
	}
	var hosts []string
	for _, f := range r.folders {
		hosts = append(hosts, f.host)
	}
	return fmt.Errorf("there is no hosts/%s/%s, so that host cannot be replaced; the hosts are: %s",
		host, configurationFile, strings.Join(hosts, " "))
}

// succession returns a host, and those that have had its place since, in order.
func (r *Replacement) succession(host string) []string {
	earlier, _ := os.ReadDir(filepath.Join(r.dir, replacedDir)) // Without that directory, no host was replaced.
	line := []string{host}
	for {
		prefix := canonical(host) + replacedBy
		at := slices.IndexFunc(earlier, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), prefix) })
		if at < 0 {
			return line
		}
		name := earlier[at].Name()
		earlier = slices.Delete(earlier, at, at+1) // Addresses can be used again, which would make a loop.
		retired, err := readFolder(filepath.Join(r.dir, replacedDir, name), host)
		host = strings.TrimPrefix(name, prefix)
		line = append(line, host)

		// A host with another node has only got the address again, and has not kept the place.
		if f := r.folderOf(host); f != nil && (err != nil || f.node.id == retired.node.id) {
			return line
		}
	}
}

// check returns an error if the files do not allow the replacement.
func (r *Replacement) check() error {
	id := r.old.node.id
	if named := findSetting(r.old.unit, nodeFlag); named != "" && named != id {
		return fmt.Errorf("%s runs %s, for which the %s beside it has no storage_node block",
			filepath.Join(r.old.dir, unitFile), named, configurationFile)
	}
	if _, err := os.Lstat(filepath.Join(r.dir, r.retired)); err == nil && !r.resumed {
		return fmt.Errorf("%s is left from an earlier replacement; move it away", r.retired)
	}
	// The folder of a trial has the node's data. A node that runs would go on, but lose the path to its files.
	if id != "" && isLocked(filepath.Join(r.old.dir, "data", id, "LOCK")) {
		return fmt.Errorf("%s still runs, with its data in %s; stop that process for good, and repeat the command",
			id, r.old.dir)
	}

	others := slices.DeleteFunc(slices.Clone(r.folders), func(f *folder) bool { return f == r.old })
	for _, f := range others {
		isNew := sameHost(f.host, r.host)
		n, named := f.config.nodeOn(r.host)
		switch {
		case isNew && (!r.resumed || f.node.id != id):
			return fmt.Errorf("%s is a host of this cluster already; the new machine needs another address", r.host)
		case named && n.id != id:
			return fmt.Errorf("%s is the host of %s already, in hosts/%s/%s", r.host, n.id, f.host, configurationFile)
		case !isNew && id != "" && f.node.id == id:
			return fmt.Errorf("%s runs %s, so %s cannot get that node", f.host, id, r.host)
		}
	}

	// A block does not bring back a node that was removed, so the new host would never become a member.
	mentioned := slices.ContainsFunc(others, func(f *folder) bool { return f.config.hasNode(id) })
	if id != "" && len(others) > 0 && !mentioned {
		return fmt.Errorf("no other host has a block for %s; if you have removed that node, run: "+
			"coordinator init -add %s", id, r.host)
	}
	return nil
}

func (r *Replacement) certifyHost() error {
	if r.exists {
		return nil
	}
	// Another name may belong to the old machine alone, so only the operator can pass it on.
	names := certs.HostNames(r.old.dir)
	names = slices.DeleteFunc(names, func(name string) bool { return sameHost(name, r.old.host) })
	if len(names) > 0 {
		r.warnings = append(r.warnings, fmt.Sprintf("the certificate of %s also had the names %s; if the new host "+
			"needs them, run: coordinator certs -authority %s %s,%[2]s",
			r.old.host, strings.Join(names, ","), authorityDir, r.host))
	}
	return r.certify(r.host)
}

// retire moves the old folder to replacedDir.
func (r *Replacement) retire() error {
	if r.resumed {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(r.dir, replacedDir), 0o700); err != nil {
		return err
	}
	to := filepath.Join(r.dir, r.retired)
	if err := os.Rename(r.old.dir, to); err != nil {
		return err
	}
	r.old.dir = to
	return nil
}

func (r *Replacement) writeFolder() (err error) {
	if r.exists {
		return nil
	}
	if was := r.old.node; was.id != "" && !sameHost(was.host, r.old.host) && !sameHost(was.host, r.host) {
		r.warnings = append(r.warnings, fmt.Sprintf("%s had the address %s, and now has %s; if the hosts need "+
			"another, put it into each %s, and into the certificate: coordinator certs -authority %s %s,ADDRESS",
			was.id, was.address(), r.node.address(), configurationFile, authorityDir, r.host))
	}

	for _, name := range r.old.subfoldersInUse() {
		r.warnings = append(r.warnings, fmt.Sprintf("the settings name the folder %s, which was not copied; "+
			"copy what the new host needs from %s", name, filepath.Join(r.retired, name)))
	}

	model := *r.old
	path := filepath.Join(model.dir, configurationFile)
	if model.config, err = parseConfiguration(path, model.config.withAddress(r.node)); err != nil {
		return err
	}
	return model.copyTo(r.hostDir(r.host), r.node.id, nil, true)
}

// changeBlocks gives the node its new address in the folders of the other hosts.
func (r *Replacement) changeBlocks() error {
	for _, f := range r.folders {
		if f == r.old || f.host == r.host {
			continue
		}
		name := filepath.Join(hostsDir, f.host, configurationFile)
		if err := r.update(name, f.config.text, f.config.withAddress(r.node)); err != nil {
			return err
		}
	}
	return nil
}

// changeAddresses puts the new host in the place of the old one in the environment of clients.
func (r *Replacement) changeAddresses() error {
	old, err := readOptional(filepath.Join(r.dir, environmentFile))
	if err != nil {
		return err
	}
	text := old
	for _, variable := range []string{"COORDINATOR_ADDR", "COORDINATOR_HTTP_ADDR", "COORDINATOR_OPS"} {
		start, end := findVariable(text, variable)
		list, listed := r.exchange(strings.Split(text[start:end], ","))
		text = text[:start] + strings.Join(list, ",") + text[end:]
		// COORDINATOR_OPS names only one of the hosts.
		if !listed && variable != "COORDINATOR_OPS" {
			r.warnings = append(r.warnings, fmt.Sprintf("%s has no %s that lists %s, so %s was not put there",
				environmentFile, variable, r.old.host, r.host))
		}
	}
	return r.update(environmentFile, old, text)
}

// exchange puts the new host into the addresses of the old one, and reports whether the new host is then listed.
func (r *Replacement) exchange(addresses []string) (_ []string, listed bool) {
	for i, address := range addresses {
		scheme, host, port := splitAddress(address)
		if sameHost(host, r.old.host) {
			addresses[i] = scheme + net.JoinHostPort(r.host, port)
		}
		listed = listed || sameHost(host, r.old.host) || sameHost(host, r.host)
	}
	return addresses, listed
}

// NextSteps says what Replace has written, and which commands start the new host.
func (r *Replacement) NextSteps() string {
	var text strings.Builder
	if !r.resumed {
		fmt.Fprintf(&text, "moved hosts/%s to %s\n", r.old.host, r.retired)
	}
	if r.exists {
		fmt.Fprintf(&text, "kept hosts/%s, which has replaced %s already\n", r.host, r.old.host)
	} else {
		fmt.Fprintf(&text, "created hosts/%s, with the settings of %s\n", r.host, r.old.host)
	}
	for _, name := range r.updated {
		fmt.Fprintf(&text, "updated %s\n", name)
	}

	fmt.Fprintf(&text, "\nif %s still runs, stop it for good\n", r.old.host)
	fmt.Fprintf(&text, "\n%s\n", startCommands(r.host, []string{r.host}, []string{r.node.id}))
	fmt.Fprintf(&text, awaitReplacement, net.JoinHostPort(r.host, r.old.config.opsPort()))
	return text.String()
}
