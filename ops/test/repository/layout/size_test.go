package layout

import (
	"path"
	"strings"
	"testing"
)

// maxFiles is the number of Go files, without tests, from which on a package
// usually contains a second one.
const maxFiles = 35

func TestPackagesAreSmall(t *testing.T) {
	files := map[string]int{}
	for _, name := range goFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			files[path.Dir(name)]++
		}
	}
	for dir, n := range files {
		if n > maxFiles {
			t.Errorf("%s has %d files, want at most %d", dir, n, maxFiles)
		}
	}
}
