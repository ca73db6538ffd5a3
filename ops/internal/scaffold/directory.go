package scaffold

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofrs/flock"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

// directory is the directory that Cluster.Write has filled, while Add or Replace changes it.
type directory struct {
	dir      string
	lock     *flock.Flock
	folders  []*folder // folders are those that were complete before.
	updated  []string  // updated are the files that have changed, relative to dir.
	warnings []string
}

// openDirectory locks and reads a directory, and changes nothing. The caller must close the lock.
func openDirectory(dir string) (*directory, error) {
	// Concurrent calls would give one id to two hosts. A file system without locks must not prevent the work.
	lock := flock.New(filepath.Join(dir, hostsDir), flock.SetFlag(os.O_RDONLY))
	if locked, err := lock.TryLock(); err == nil && !locked {
		return nil, errors.New("another init -add or -replace is running here; try again when it has ended")
	}

	d := &directory{dir: dir, lock: lock}
	if err := d.readFolders(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

func (d *directory) readFolders() (err error) {
	hosts := filepath.Join(d.dir, hostsDir)
	if _, err := os.Stat(hosts); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing; run the command in the directory in which init has run", hosts)
	}
	if d.folders, err = readFolders(hosts); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(d.dir, authorityDir, "ca-key.pem")); err != nil {
		return fmt.Errorf("new hosts need certificates, so put the directory %s back: %w", authorityDir, err)
	}
	return nil
}

// runSteps runs steps that can be repeated, until one fails.
func runSteps(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return fmt.Errorf("%w; correct that, and repeat the command", err)
		}
	}
	return nil
}

func (d *directory) hostDir(host string) string { return filepath.Join(d.dir, hostsDir, host) }

func (d *directory) folderOf(host string) *folder {
	for _, f := range d.folders {
		if sameHost(f.host, host) {
			return f
		}
	}
	return nil
}

// certify puts a certificate into the folder of a host.
func (d *directory) certify(host string) error {
	out := filepath.Join(d.dir, hostsDir)
	authority, err := certs.OpenAuthority(filepath.Join(d.dir, authorityDir), out)
	if err != nil {
		return err
	}
	_, err = authority.Issue(out, []string{host}, certs.HostRole, certs.Year)
	return err
}

// update replaces a file whose text has changed. The file keeps its mode, and a symbolic link stays one.
func (d *directory) update(name, old, text string) error {
	if text == old {
		return nil
	}
	path, err := filepath.EvalSymlinks(filepath.Join(d.dir, name))
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	d.updated = append(d.updated, name)
	return certs.Replace(path, text, info.Mode().Perm())
}

// readOptional returns the text of a file, which is empty if the file is missing.
func readOptional(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// splitAddress splits an address of environmentFile. The scheme includes "://". A malformed address has no host.
func splitAddress(address string) (scheme, host, port string) {
	address = strings.Trim(address, " /")
	start := strings.LastIndex(address, "/") + 1
	host, port, _ = net.SplitHostPort(address[start:])
	return address[:start], host, port
}

// Warnings says what could not be updated, or needs the operator's attention.
func (d *directory) Warnings() []string { return d.warnings }
