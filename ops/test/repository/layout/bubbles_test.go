package layout

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"testing"
)

func TestBubblesAreEnteredInOnePlace(t *testing.T) {
	const home = "ops/test/support/virtualtime"
	call := regexp.MustCompile(`\bsynctest\.Test\(`)
	found := false
	for _, name := range goFiles(t) {
		source, err := fs.ReadFile(os.DirFS(root), name)
		switch {
		case err != nil:
			t.Fatal(err)
		case !call.Match(source):
		case path.Dir(name) == home:
			found = true
		default:
			t.Errorf("%s calls synctest.Test, in which the race detector can crash; use %s", name, home)
		}
	}
	if !found {
		t.Errorf("found no call in %s", home)
	}
}
