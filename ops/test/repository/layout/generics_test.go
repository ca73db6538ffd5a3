package layout

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The compiler instantiates a generic type again in each package that can reach it, even through a private field or
// the signature of a private method. These types cost seconds each time, so their users hide them behind interfaces.
func TestCostlyTypesStayInTheirPackages(t *testing.T) {
	costly := map[string]string{
		"github.com/maypok86/otter/v2": "Cache",
		"github.com/redis/go-redis/v9": "Client", // The driver has an atomic.Pointer to it, and hundreds of methods.
	}
	for library, name := range costly {
		users := loadUsers(t, library)
		if len(users) == 0 {
			t.Errorf("no package imports %s", library)
		}
		for _, user := range users {
			search := typeSearch{wanted: library + "." + name, seen: map[types.Type]bool{}}
			for _, declared := range user.Scope().Names() {
				object := user.Scope().Lookup(declared)
				if !object.Exported() {
					continue
				}
				if path := search.pathFrom(object); path != nil {
					t.Errorf("the importers of %s reach %s through %s; put a small interface in between",
						user.Path(), search.wanted, strings.Join(path, ", "))
				}
			}
		}
	}
}

// loadUsers returns the types of this module's packages that import a library.
func loadUsers(t *testing.T, library string) (users []*types.Package) {
	t.Helper()
	list := func(args ...string) []string {
		return strings.Fields(string(must.Value(exec.Command("go", append([]string{"list"}, args...)...).Output())(t)))
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(list("-export", "-f", "{{.Export}}", path)[0])
	})
	ifUser := `{{range .Imports}}{{if eq . "` + library + `"}}{{$.ImportPath}}{{end}}{{end}}`
	for _, path := range list("-f", ifUser, module+"...") {
		users = append(users, must.Value(compiled.Import(path))(t))
	}
	return users
}

// typeSearch looks for a named type among those that an object refers to.
type typeSearch struct {
	wanted string // wanted is the type's package, a dot and its name.
	seen   map[types.Type]bool
}

// pathFrom returns the names that lead from an object to the wanted type, or nil.
func (s typeSearch) pathFrom(object types.Object) []string {
	if path, found := s.find(object.Type()); found {
		return append([]string{object.Name()}, path...)
	}
	return nil
}

func (s typeSearch) find(t types.Type) (path []string, found bool) {
	t = types.Unalias(t)
	if s.seen[t] {
		return nil, false
	}
	s.seen[t] = true
	if named, ok := t.(*types.Named); ok && named.Obj().Pkg() != nil {
		if named.Obj().Pkg().Path()+"."+named.Obj().Name() == s.wanted {
			return nil, true
		}
	}

	unnamed, members := partsOf(t)
	for _, part := range unnamed {
		if path, found := s.find(part); found {
			return path, true
		}
	}
	for _, member := range members {
		if path := s.pathFrom(member); path != nil {
			return path, true
		}
	}
	return nil, false
}

// partsOf returns the types of which a type consists, and its fields or methods.
func partsOf(t types.Type) (unnamed []types.Type, members []types.Object) {
	switch t := t.(type) {
	case *types.Named:
		// The methods of an instance could name ever new instances.
		unnamed = append(slices.Collect(t.TypeArgs().Types()), t.Origin().Underlying())
		return unnamed, objects(slices.Collect(t.Origin().Methods()))
	case *types.Struct:
		return nil, objects(slices.Collect(t.Fields()))
	case *types.Interface:
		return nil, objects(slices.Collect(t.Methods()))
	case *types.Signature:
		return []types.Type{t.Params(), t.Results()}, nil
	case *types.Tuple:
		for variable := range t.Variables() {
			unnamed = append(unnamed, variable.Type())
		}
		return unnamed, nil
	case *types.Map:
		return []types.Type{t.Key(), t.Elem()}, nil
	case interface{ Elem() types.Type }:
		return []types.Type{t.Elem()}, nil
	}
	return nil, nil
}

func objects[T types.Object](members []T) (all []types.Object) {
	for _, member := range members {
		all = append(all, member)
	}
	return all
}
