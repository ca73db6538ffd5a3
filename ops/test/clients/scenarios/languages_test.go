//go:build ci || soak

package scenarios

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// language is one client.
type language struct {
	name string
	grpc bool // The other clients use HTTP.
}

// startDrivers starts a driver for each client whose tools are installed.
func startDrivers(t *testing.T) []*driver {
	drivers := []*driver{startDriver(t, language{name: "go", grpc: true}, exec.Command(os.Args[0], goDriverArgument))}
	for _, name := range []string{"testdata/driver.py", "testdata/driver.mjs"} {
		_, _ = os.Stat(name) // "go test" then discards cached results when a driver changes.
	}
	// Each subtest reports its own missing tools, and the drivers outlive the subtests.
	t.Run("tools for python", func(tools *testing.T) {
		start := func(name, program, mode string) {
			cmd := exec.Command(program, "-B", "testdata/driver.py", mode)
			cmd.Env = append(os.Environ(), "PYTHONPATH="+packagePath(tools, "python/src"))
			drivers = append(drivers, startDriver(t, language{name: name}, cmd))
		}
		oldest := python(tools, "PAIRDB_TEST_PYTHON", "aiohttp", "gunicorn")
		start("python blocking", oldest, "gunicorn")
		start("python asyncio", oldest, "asyncio")
		if withNewestPython {
			newest := python(tools, "PAIRDB_TEST_NEWEST_PYTHON", "aiohttp")
			start("newest python blocking", newest, "blocking")
			start("newest python asyncio", newest, "asyncio")
		}
	})
	bundle := filepath.Join(t.TempDir(), "driver.mjs")
	t.Run("tools for typescript", func(tools *testing.T) {
		dir := typeScriptPackage(tools)
		must(tools, run(exec.Command(filepath.Join(dir, "node_modules/.bin/esbuild"), "testdata/driver.mjs",
			"--bundle", "--platform=node", "--format=esm", "--target=node20", "--outfile="+bundle,
			"--alias:pairdb="+filepath.Join(dir, "src/index.ts"))))
		drivers = append(drivers, startDriver(t, language{name: "typescript"}, exec.Command("node", bundle)))
		for _, command := range newestJavaScriptRuntimes() {
			variable := "PAIRDB_TEST_" + strings.ToUpper(command[0])
			path, err := exec.LookPath(cmp.Or(os.Getenv(variable), command[0]))
			need(tools, command[0]+", in the PATH or in "+variable, err)
			cmd := exec.Command(path, append(command[1:], bundle)...)
			drivers = append(drivers, startDriver(t, language{name: "newest " + command[0]}, cmd))
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	return drivers
}

// The linters, the type check and the tests of the Python package pass.
func TestPythonPackage(t *testing.T) {
	t.Parallel()
	tools := filepath.Dir(python(t, "PAIRDB_TEST_PYTHON",
		"aiohttp", "anyio", "gevent", "mypy", "opentelemetry.sdk", "pydantic", "pytest", "ruff", "sentry_sdk"))
	check(t, packagePath(t, "python"), "PATH="+tools+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// The formatter, the type check and the tests of the TypeScript package pass.
func TestTypeScriptPackage(t *testing.T) {
	t.Parallel()
	check(t, typeScriptPackage(t))
}

func check(t *testing.T, dir string, environment ...string) {
	packagePath(t, "../../ops/docs/recipes") // The script checks the recipes too, so a change there must discard cached results.
	cmd := exec.CommandContext(t.Context(), "./check.sh")
	cmd.Dir = dir
	cmd.Env = append(append(os.Environ(), "PAIRDB_COORDINATOR="+harness.Program()), environment...)
	must(t, run(cmd))
}

// python returns the path of a Python that has the modules: the one in the environment variable, or else python3.
func python(t *testing.T, variable string, modules ...string) string {
	path, err := exec.LookPath(cmp.Or(os.Getenv(variable), "python3"))
	if err == nil {
		err = run(exec.Command(path, "-c", "import sys, importlib.util as u; sys.exit(not all(map(u.find_spec, sys.argv[1].split())))", strings.Join(modules, " ")))
	}
	need(t, fmt.Sprint("a Python with ", modules, ", as python3 or in ", variable), err)
	return path
}

func typeScriptPackage(t *testing.T) string {
	dir := packagePath(t, "typescript")
	need(t, `Node, and "npm ci" in `+dir, run(exec.Command(filepath.Join(dir, "node_modules/.bin/tsc"), "--version")))
	return dir
}

// packagePath returns the absolute path of a directory below rpc/clients.
func packagePath(t *testing.T, name string) string {
	dir, err := filepath.Abs(filepath.Join("../../../../rpc/clients", name))
	must(t, err)
	// Reading the files makes "go test" discard its cached results when a client changes.
	must(t, filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := entry.Name(); entry.IsDir() && (name == "node_modules" || name == "dist" || name == "__pycache__" || name[0] == '.') {
			return filepath.SkipDir
		}
		_, _ = os.Stat(path)
		return nil
	}))
	return dir
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd.Path, err, out)
	}
	return nil
}
