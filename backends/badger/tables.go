package badger

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"

	"github.com/pairdb/coordinator/coord/panics"
)

// checkTables fails at a damaged table. There badger.Open can panic on a goroutine of its own, which would end the
// process. All other faults are left to badger.Open.
func checkTables(settings *badger.Options) error {
	file, err := os.Open(filepath.Join(settings.Dir, badger.ManifestFilename))
	if err != nil {
		return nil
	}
	defer file.Close()
	manifest, _, err := badger.ReplayManifestFile(file, settings.ExternalMagicVersion, *settings)
	if err != nil {
		return nil
	}

	for id := range manifest.Tables {
		name := table.NewFilename(id, settings.Dir)
		if err := tryTable(name, id); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the file %s is damaged: %w", name, err)
		}
	}
	return nil
}

// tryTable opens a table, which reads only its index and its last block.
func tryTable(name string, id uint64) (err error) {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	mapped, err := z.OpenMmapFileUsing(file, 0, false)
	if err != nil {
		return err
	}
	defer z.Munmap(mapped.Data)

	fault := panics.Try(func() { _, err = table.OpenInMemoryTable(mapped.Data, id, new(table.Options)) })
	if fault != nil {
		return errors.New("its index cannot be read")
	}
	return err
}
