//go:build ci || soak

package docs

import (
	"bytes"
	"fmt"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// defaultAddress is where examples expect a coordinator. Tests replace it.
const defaultAddress = "127.0.0.1:50051"

// language describes how to run the examples of ops/docs/clients.md in one language.
type language struct {
	name   string // of its code blocks
	script string
	plain  string // the line that the code for TLS and a token replaces
	needs  string // what a check of it requires
	// prepare installs in dir what the examples use, and returns the interpreter.
	prepare func(dir string) (program string, err error)
}

var languages = []language{
	{
		name: "python", script: "example.py", plain: `channel = grpc.insecure_channel("127.0.0.1:50051")` + "\n",
		needs: "Python's gRPC (Debian: apt-get install python3-grpcio python3-protobuf protobuf-compiler protobuf-compiler-grpc)",
		prepare: func(dir string) (string, error) {
			plugin, err := exec.LookPath("grpc_python_plugin")
			if err != nil {
				return "", err
			}
			// This is Debian's equivalent of grpc_tools.protoc, for Debian's own Python.
			return "/usr/bin/python3", runIn(dir, "protoc", "-I.", "--python_out=.", "--grpc_python_out=.",
				"--plugin=protoc-gen-grpc_python="+plugin, "coordinator.proto")
		},
	},
}

// install prepares a directory for examples, and returns the interpreter.
func (l *language) install(t *testing.T, dir string) string {
	t.Helper()
	harness.CopyFile(t, "../../../rpc/coordinatorpb/coordinator.proto", filepath.Join(dir, "coordinator.proto"))
	interpreter, err := l.prepare(dir)
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("CI needs %s: %v", l.needs, err)
		}
		t.Skipf("NOT CHECKED: this needs %s: %v", l.needs, err)
	}
	return interpreter
}

func runIn(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", name, err, out)
	}
	return nil
}

// The examples for other languages work, also with TLS and a token.
func TestClientsPage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.FromSlash("../../docs/clients.md"))
	if err != nil {
		t.Fatal(err)
	}
	blocks := map[string][]string{}
	for _, b := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$").FindAllSubmatch(page, -1) {
		blocks[string(b[1])] = append(blocks[string(b[1])], string(b[2]))
	}
	if len(blocks["text"]) != 1 {
		t.Fatalf("%d texts that the examples print, want 1", len(blocks["text"]))
	}
	want := blocks["text"][0]
	plain := harness.StartDev(t)
	secure, ca, bearer := startSecure(t)
	for _, l := range languages {
		t.Run(l.name, func(t *testing.T) {
			code := blocks[l.name]
			if len(code) != 2 || !strings.Contains(code[0], l.plain) {
				t.Fatalf("%d code blocks, want a program with the line %q and what replaces it", len(code), l.plain)
			}
			dir := t.TempDir()
			harness.CopyFile(t, ca, filepath.Join(dir, "ca.pem"))
			harness.CopyFile(t, bearer, filepath.Join(dir, "token"))
			interpreter := l.install(t, dir)
			for address, program := range map[string]string{
				plain.GRPC: code[0], secure.GRPC: strings.Replace(code[0], l.plain, code[1], 1),
			} {
				program = strings.ReplaceAll(program, defaultAddress, address)
				if err := os.WriteFile(filepath.Join(dir, l.script), []byte(program), 0o600); err != nil {
					t.Fatal(err)
				}
				cmd := exec.Command(interpreter, l.script)
				cmd.Dir = dir
				expect(t, cmd, want, program)
			}
		})
	}
}

// expect runs a program, and checks what it prints.
func expect(t *testing.T, cmd *exec.Cmd, want, program string) {
	t.Helper()
	var errs bytes.Buffer
	cmd.Stderr = &errs
	if out, err := cmd.Output(); err != nil || string(out) != want {
		t.Errorf("%v, it printed\n%s%s\nwant\n%s\nof the program\n%s", err, out, &errs, want, program)
	}
}

// startSecure starts a coordinator that requires TLS and tokens. It returns files with the
// authority and with a token for the tenant "default".
func startSecure(t *testing.T) (c *harness.Process, ca, bearer string) {
	t.Helper()
	cert, dir := harness.MakeCerts(t), t.TempDir()
	const secret = "0123456789abcdef0123456789abcdef"
	made := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"tenant_id": "default", "roles": "admin", "exp": time.Now().Add(time.Hour).Unix(),
	})
	made.Header["kid"] = "k"
	signed, err := made.SignedString([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	key, bearer := filepath.Join(dir, "key"), filepath.Join(dir, "token")
	for path, text := range map[string]string{key: secret, bearer: signed} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c = harness.StartConfiguredAt(t, "coordinator-1", t.TempDir(), "127.0.0.1:0", fmt.Sprintf(`
storage { embedded = 3 }
auth {
  jwt {
    key "k" {
      algorithm = "HS256"
      file      = %q
    }
  }
}
`, key), fmt.Sprintf(`
  tls {
    cert_file = %q
    key_file  = %q
  }
`, cert("server"), cert("server-key")))
	if out, stderr, code := c.Command("tenant", "create", "default", "-ca", cert("ca"), "-token-file", bearer); code != 0 {
		t.Fatalf("create a tenant: exit %d\n%s%s", code, out, stderr)
	}
	return c, cert("ca"), bearer
}

// The first example of the Go client works with "coordinator -dev" when it is copied.
func TestFirstGoExample(t *testing.T) {
	t.Parallel()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filepath.FromSlash("../../../rpc/client/example_test.go"), nil, parser.ParseComments)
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
