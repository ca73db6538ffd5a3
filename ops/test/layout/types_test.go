package layout

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

const (
	maxInterfaceMethods = 10
	maxMethods          = 50
	maxFields           = 30
)

// oversized lists the state machines that exceed a limit, with their exact sizes.
// An entry may only shrink, and no entry may be added.
var oversized = map[string]int{
	"methods of coord/internal/protocol.Read":    55,
	"fields of coord/internal/protocol.Read":     35,
	"fields of coord/internal/protocol.Write":    39,
	"fields of coord/internal/protocol.proposer": 43,
}

func TestTypesAreSmall(t *testing.T) {
	sizes, limits := map[string]int{}, map[string]int{}
	count := func(what string, n, limit int) { sizes[what], limits[what] = sizes[what]+n, limit }
	for _, file := range productFiles(t) {
		ast.Inspect(file.File, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				if node.Recv != nil {
					name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*"), "[")
					count("methods of "+file.dir()+"."+name, 1, maxMethods)
				}
			case *ast.TypeSpec:
				name := file.dir() + "." + node.Name.Name
				switch typ := node.Type.(type) {
				case *ast.StructType:
					count("fields of "+name, typ.Fields.NumFields(), maxFields)
				case *ast.InterfaceType:
					for _, method := range typ.Methods.List { // An embedded role has no name.
						count("methods of "+name, len(method.Names), maxInterfaceMethods)
					}
				}
			}
			return true
		})
	}
	for what, size := range sizes {
		if _, excepted := oversized[what]; !excepted && size > limits[what] {
			t.Errorf("%s: %d, want at most %d; move state into a type of its own", what, size, limits[what])
		}
	}
	for what, listed := range oversized {
		if sizes[what] != listed {
			t.Errorf("%s: %d, but listed with %d; the number may only be lowered", what, sizes[what], listed)
		}
	}
}
