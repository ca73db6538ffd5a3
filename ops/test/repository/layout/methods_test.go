package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
	"testing"
)

// declaredType is what the limit on methods needs to know of a type. Types are named like rpc/entry.Gate.
type declaredType struct {
	isInterface bool
	methods     []string
	embedded    []string
	// fronts are the structs of the same package whose only field points to this type.
	fronts []string
}

type declaredTypes map[string]*declaredType

func (d declaredTypes) named(name string) *declaredType {
	if d[name] == nil {
		d[name] = new(declaredType)
	}
	return d[name]
}

// typeName returns the name of the type in an expression, without a pointer and type arguments.
func (s source) typeName(expr ast.Expr) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(expr), "*"), "[")
	for _, spec := range s.Imports {
		dir := strings.TrimPrefix(strings.Trim(spec.Path.Value, `"`), module)
		alias := path.Base(dir)
		if spec.Name != nil {
			alias = spec.Name.Name
		}
		if rest, ok := strings.CutPrefix(name, alias+"."); ok {
			return dir + "." + rest
		}
	}
	return s.dir() + "." + name
}

func (d declaredTypes) add(file source) {
	for node := range ast.Preorder(file.File) {
		switch node := node.(type) {
		case *ast.FuncDecl:
			if node.Recv != nil {
				t := d.named(file.typeName(node.Recv.List[0].Type))
				t.methods = append(t.methods, node.Name.Name)
			}
		case *ast.TypeSpec:
			d.addSpec(file, node)
		}
	}
}

func (d declaredTypes) addSpec(file source, spec *ast.TypeSpec) {
	name := file.typeName(spec.Name)
	t, members := d.named(name), new(ast.FieldList)
	switch typ := spec.Type.(type) {
	case *ast.StructType:
		members = typ.Fields
	case *ast.InterfaceType:
		members, t.isInterface = typ.Methods, true
	}
	for _, member := range members.List {
		other := file.typeName(member.Type)
		if len(member.Names) == 0 {
			t.embedded = append(t.embedded, other)
		} else if t.isInterface {
			t.methods = append(t.methods, member.Names[0].Name)
		}
		_, pointer := member.Type.(*ast.StarExpr)
		if pointer && members.NumFields() == 1 && strings.HasPrefix(other, file.dir()+".") {
			d.named(other).fronts = append(d.named(other).fronts, name)
		}
	}
}

// countMethods counts a type's own methods, those that it embeds from this module, and those of its fronts.
func (d declaredTypes) countMethods(name string) int {
	methods, visited := map[string]bool{}, map[string]bool{}
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		if t := d[queue[0]]; t != nil && !visited[queue[0]] {
			visited[queue[0]] = true
			queue = append(queue, t.embedded...)
			for _, method := range t.methods {
				methods[method] = true
			}
		}
	}
	count := len(methods)
	for _, front := range d[name].fronts {
		count += len(d[front].methods)
	}
	return count
}

func TestHiddenMethodsCount(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "", `package p
		type whole struct{ *part; role; named other }
		type part struct{}
		type role interface{ a(); b() }
		type front struct{ w *whole }
		type other struct{ w *whole; state int }
		func (*whole) a()
		func (part) c()
		func (front) a()
		func (other) d()`, 0)
	if err != nil {
		t.Fatal(err)
	}
	declared := declaredTypes{}
	declared.add(source{File: file, name: "p/p.go"})
	if got := declared.countMethods("p.whole"); got != 4 {
		t.Errorf("counted %d methods, want a, b, c and front.a", got)
	}
}
