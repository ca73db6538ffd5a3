package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"strings"
	"testing"
)

// source is a parsed Go file.
type source struct {
	*ast.File
	name      string // name is the path of the file, relative to root.
	positions *token.FileSet
}

func (s source) dir() string { return path.Dir(s.name) }

// productFiles parses the hand-written files of the product, without tests and their support.
func productFiles(t *testing.T) []source {
	t.Helper()
	var files []source
	positions := token.NewFileSet()
	for _, name := range goFiles(t) {
		if strings.HasSuffix(name, "_test.go") || within(path.Dir(name), testSupport) {
			continue
		}
		file, err := parser.ParseFile(positions, path.Join(root, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if !ast.IsGenerated(file) {
			files = append(files, source{file, name, positions})
		}
	}
	return files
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
