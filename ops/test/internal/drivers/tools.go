package drivers

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// PythonCommand returns the command of the Python driver. The mode is "blocking", "asyncio" or "gunicorn".
func PythonCommand(t *testing.T, python, mode string) *exec.Cmd {
	cmd := exec.Command(python, "-B", source(t, "driver.py"), mode)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+PackagePath(t, "python/src"))
	return cmd
}

// Bundle writes the TypeScript driver and its client into one file in dir, and returns the file's path.
func Bundle(t *testing.T, dir string) string {
	return BundleWith(t, PackagePath(t, "typescript"), dir)
}

// BundleWith is like Bundle, with the client in another directory. That client may use this tree's npm packages.
func BundleWith(t *testing.T, client, dir string) string {
	modules := filepath.Join(TypeScriptPackage(t), "node_modules")
	bundle := filepath.Join(dir, "driver.mjs")
	cmd := exec.Command(filepath.Join(modules, ".bin/esbuild"), source(t, "driver.mjs"),
		"--bundle", "--platform=node", "--format=esm", "--target=node26", "--outfile="+bundle,
		"--alias:pairdb="+filepath.Join(client, "src/index.ts"))
	cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
	must.Succeed(t, Run(cmd))
	return bundle
}

func source(t *testing.T, name string) string {
	path := filepath.Join("../../internal/drivers/testdata", name)
	_, err := os.Stat(path) // "go test" then discards cached results when a driver changes.
	must.Succeed(t, err)
	return path
}

// Python returns the path of a Python that can import the client and the modules: the one in the environment variable,
// or else python3.
func Python(t *testing.T, variable string, modules ...string) string {
	modules = append([]string{"httptools"}, modules...)
	path, err := exec.LookPath(cmp.Or(os.Getenv(variable), "python3"))
	if err == nil {
		const script = "import sys, importlib.util as u; sys.exit(not all(map(u.find_spec, sys.argv[1].split())))"
		err = Run(exec.Command(path, "-c", script, strings.Join(modules, " ")))
	}
	Need(t, fmt.Sprint("a Python with ", modules, ", as python3 or in ", variable), err)
	return path
}

// TypeScriptPackage returns the directory of the TypeScript client, whose tools must be installed.
func TypeScriptPackage(t *testing.T) string {
	dir := PackagePath(t, "typescript")
	Need(t, `Node, and "npm ci" in `+dir, Run(exec.Command(filepath.Join(dir, "node_modules/.bin/tsc"), "--version")))
	return dir
}

// PackagePath returns the absolute path of a directory below rpc/clients.
func PackagePath(t *testing.T, name string) string {
	dir, err := filepath.Abs(filepath.Join("../../../../rpc/clients", name))
	must.Succeed(t, err)
	// Reading the files makes "go test" discard its cached results when a client changes.
	must.Succeed(t, filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := entry.Name()
		if entry.IsDir() && (name == "node_modules" || name == "dist" || name == "__pycache__" || name[0] == '.') {
			return filepath.SkipDir
		}
		_, _ = os.Stat(path)
		return nil
	}))
	return dir
}

// Run runs a command. An error includes the output.
func Run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd.Path, err, out)
	}
	return nil
}

// Need skips the test if a tool is missing, except in CI.
func Need(t *testing.T, what string, err error) {
	t.Helper()
	if err != nil && os.Getenv("CI") == "true" {
		t.Fatalf("needs %s: %v", what, err)
	} else if err != nil {
		t.Skipf("needs %s: %v", what, err)
	}
}
