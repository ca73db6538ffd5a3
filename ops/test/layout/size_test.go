package layout

import (
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

// maxFiles is the number of Go files, tests included, from which on a package
// usually contains a second one.
const maxFiles = 35

func TestPackagesAreSmall(t *testing.T) {
	files := map[string]int{}
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules"):
			return fs.SkipDir
		case strings.HasSuffix(name, ".go"):
			files[path.Dir(name)]++
		}
		return nil
	})
	if err != nil || files["coord"] == 0 {
		t.Fatalf("found %d packages, and not coord: %v", len(files), err)
	}
	for dir, n := range files {
		if n > maxFiles {
			t.Errorf("%s has %d files, want at most %d", dir, n, maxFiles)
		}
	}
}
