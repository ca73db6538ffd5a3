package layout

import (
	"go/ast"
	"slices"
	"testing"
)

const (
	maxInterfaceMethods = 10
	maxMethods          = 50
	maxFields           = 30
)

// oversized lists the types that exceed a limit, with their exact sizes.
// An entry may only shrink, and no entry may be added.
var oversized = map[string]int{
	"methods of ops/process.coordinator":               61,
	"methods of rpc/redis/internal/script/lua.Machine": 55,
	"methods of coord/internal/protocol.Write":         52,
	"methods of coord/internal/protocol.Read":          63,
	"fields of coord/internal/protocol.Read":           35,
	"fields of coord/internal/protocol.Write":          39,
	"fields of coord/internal/protocol.proposer":       43,
}

func TestTypesAreSmall(t *testing.T) {
	sizes, limits := map[string]int{}, map[string]int{}
	count := func(what string, n, limit int) { sizes[what], limits[what] = sizes[what]+n, limit }
	declared := declaredTypes{}
	for _, file := range productFiles(t) {
		declared.add(file)
		for node := range ast.Preorder(file.File) {
			if spec, ok := node.(*ast.TypeSpec); ok {
				if typ, ok := spec.Type.(*ast.StructType); ok {
					count("fields of "+file.typeName(spec.Name), typ.Fields.NumFields(), maxFields)
				}
			}
		}
	}
	for name, typ := range declared {
		limit := maxMethods
		if typ.isInterface {
			limit = maxInterfaceMethods
		}
		size := declared.countMethods(name)
		// An interface may unite roles, and the excess of an embedded type is reported only for that type.
		unitesRoles := typ.isInterface && len(typ.methods) == 0
		exceeds := func(part string) bool { return declared[part] != nil && declared.countMethods(part) > limit }
		if unitesRoles || slices.ContainsFunc(typ.embedded, exceeds) {
			size = len(typ.methods)
		}
		count("methods of "+name, size, limit)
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
