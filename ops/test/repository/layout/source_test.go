package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// source is a parsed Go file.
type source struct {
	*ast.File
	name      string // name is the path of the file, relative to root.
	text      string
	positions *token.FileSet
}

func (s source) dir() string { return path.Dir(s.name) }

func (s source) position(node ast.Node) token.Position { return s.positions.Position(node.Pos()) }

func parse(t *testing.T, name, text string) source {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, text, parser.ParseComments|parser.SkipObjectResolution)
	must.Succeed(t, err)
	return source{File: file, name: name, text: text, positions: positions}
}

// parsed has the result of handWrittenFiles, which many tests need. No test of this package is parallel.
var parsed []source

// handWrittenFiles parses all files that are not generated.
func handWrittenFiles(t *testing.T) []source {
	t.Helper()
	if parsed != nil {
		return slices.Clone(parsed)
	}
	var files []source
	for _, name := range goFiles(t) {
		text := must.Value(os.ReadFile(path.Join(root, name)))(t)
		if file := parse(t, name, string(text)); !ast.IsGenerated(file.File) {
			files = append(files, file)
		}
	}
	parsed = files
	return slices.Clone(files)
}

// productFiles parses the hand-written files of the product, without tests and their support.
func productFiles(t *testing.T) []source {
	t.Helper()
	return slices.DeleteFunc(handWrittenFiles(t), func(file source) bool {
		return strings.HasSuffix(file.name, "_test.go") || within(file.dir(), testSupport)
	})
}

const testSupport = "ops/test coord/conformance coord/internal/race backends/postgrestest backends/redistest " +
	"backends/internal/sqlstore/schematest"

// within reports whether a package is among the rooms, which are separated by spaces. A room stands for
// a package and the packages below. With a leading dot, as in ".coord", a room is that package alone.
func within(pkg, rooms string) bool {
	for room := range strings.FieldsSeq(rooms) {
		if "."+pkg == room || pkg == room || strings.HasPrefix(pkg, room+"/") {
			return true
		}
	}
	return false
}
