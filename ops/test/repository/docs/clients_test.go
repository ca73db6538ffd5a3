//go:build ci || soak

package docs

import (
	"bytes"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// defaultAddress is where examples expect a coordinator. Tests replace it.
const defaultAddress = "127.0.0.1:50051"

// expect runs a program, and checks what it prints.
func expect(t *testing.T, cmd *exec.Cmd, want, program string) {
	t.Helper()
	var errs bytes.Buffer
	cmd.Stderr = &errs
	if out, err := cmd.Output(); err != nil || string(out) != want {
		t.Errorf("%v, it printed\n%s%s\nwant\n%s\nof the program\n%s", err, out, &errs, want, program)
	}
}

// The first example of the Go client works with "coordinator -dev" when it is copied.
func TestFirstGoExample(t *testing.T) {
	t.Parallel()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filepath.FromSlash("../../../../rpc/client/example_test.go"), nil,
		parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var first *doc.Example
	for _, e := range doc.Examples(file) {
		if e.Name == "" { // that of the package
			first = e
		}
	}
	if first == nil || first.Play == nil {
		t.Fatal("the package has no example that is a whole program")
	}
	var program bytes.Buffer
	if err := format.Node(&program, files, first.Play); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(program.String(), `client.Dial("`+defaultAddress+`"`) {
		t.Errorf("the example does not use the default address:\n%s", &program)
	}
	text := strings.ReplaceAll(program.String(), defaultAddress, harness.StartDev(t).GRPC)
	path := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	expect(t, exec.Command("go", "run", path), first.Output, text)
}
