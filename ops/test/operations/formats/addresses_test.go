package formats

import (
	"archive/zip"
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// reserveFrozenAddresses keeps the frozen nodes' ports unused until the process ends. A thawed coordinator first calls
// its nodes there. If it reached those of another copy of its cluster, it would take them for its own.
func reserveFrozenAddresses() error {
	archives, err := filepath.Glob(filepath.Join(releases, "*", "*.zip"))
	if err != nil {
		return err
	}
	for _, archive := range archives {
		addresses, err := frozenAddresses(archive)
		if err != nil {
			return err
		}
		for _, address := range addresses {
			if _, err := harness.Reserve(address); err != nil {
				return err
			}
		}
	}
	return nil
}

// frozenAddresses finds the nodes' addresses in the JSON of an archive's topologies, without starting a database.
func frozenAddresses(path string) (addresses []string, err error) {
	archive, err := zip.OpenReader(path)
	if err != nil {
		return nil, err
	}
	defer archive.Close()

	port := regexp.MustCompile(`"port":(\d+)`)
	bytesInSQL := regexp.MustCompile(`'\\x([0-9a-f]+)'`)
	for _, name := range []string{sqliteFile, sqliteFile + "-wal", postgresFile} {
		content, err := fs.ReadFile(archive, name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, literal := range bytesInSQL.FindAllSubmatch(content, -1) {
			if content, err = hex.AppendDecode(content, literal[1]); err != nil {
				return nil, err
			}
		}
		for _, found := range port.FindAllSubmatch(content, -1) {
			addresses = append(addresses, "127.0.0.1:"+string(found[1]))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(addresses))), nil
}

func TestAddressesOfAllFrozenNodesAreFound(t *testing.T) {
	for _, kind := range []string{withBadger, withCluster, withPostgres, withRedis} {
		for _, archive := range must.Value(filepath.Glob(filepath.Join(releases, "*", kind+".zip")))(t) {
			if got := must.Value(frozenAddresses(archive))(t); len(got) != len(nodeIDs()) {
				t.Errorf("%s has the addresses %q, want one for each node", archive, got)
			}
		}
	}
}
