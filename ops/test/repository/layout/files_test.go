package layout

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

const root = "../../../.."

// goFiles returns the paths of the project's Go files, relative to root.
func goFiles(t *testing.T) []string {
	t.Helper()
	var names []string
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules"):
			return fs.SkipDir
		case strings.HasSuffix(name, ".go"):
			names = append(names, name)
		}
		return nil
	})
	if err != nil || !slices.Contains(names, "main.go") {
		t.Fatalf("found %d files, and not main.go: %v", len(names), err)
	}
	return names
}
