package layout

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxColumns is the width of a line. A tab counts as four columns.
const maxColumns = 120

func TestLinesAreNarrow(t *testing.T) {
	for _, file := range handWrittenFiles(t) {
		exempt := unbreakableLines(file)
		for i, line := range strings.Split(file.text, "\n") {
			width := utf8.RuneCountInString(strings.ReplaceAll(line, "\t", "    "))
			if width > maxColumns && !exempt[i+1] {
				t.Errorf("%s:%d has %d columns, want at most %d", file.name, i+1, width, maxColumns)
			}
		}
	}
}

// unbreakableLines returns the numbers of the lines in which a line break would change the meaning:
// those of struct tags, and of raw strings with several lines.
func unbreakableLines(file source) map[int]bool {
	lines := map[int]bool{}
	for node := range ast.Preorder(file.File) {
		switch node := node.(type) {
		case *ast.Field:
			if node.Tag != nil {
				lines[file.position(node.Tag).Line] = true
			}
		case *ast.BasicLit:
			if breaks := strings.Count(node.Value, "\n"); breaks > 0 {
				for i := range breaks + 1 {
					lines[file.position(node).Line+i] = true
				}
			}
		}
	}
	return lines
}

func TestStatementsDoOneThing(t *testing.T) {
	for _, file := range handWrittenFiles(t) {
		for _, fault := range faultsOfStatements(file) {
			t.Error(fault)
		}
	}
}

func TestFaultsOfStatementsAreFound(t *testing.T) {
	for statement, want := range map[string]int{
		"c.stage, c.hedged = preparing, false": 1,
		"a, b, c := 1, 2, 3":                   1,
		"file, lock := open(), acquire()":      1,
		"_ = a || b && c":                      1,
		"if n = next(); n > 0 {}":              1,
		"if n++; n > 0 {}":                     1,
		"if err = run(); done {}":              1,

		"s[i], s[j] = s[j], s[i]":                0,
		"lo, hi := 0, len(s)":                    0,
		"if got, want := f(), 1; got != want {}": 0,
		"_ = a || (b && c)":                      0,
		"if n, err = next(); err != nil {}":      0,
	} {
		file := parse(t, "example.go", "package example; func f() {"+statement+"}")
		if faults := faultsOfStatements(file); len(faults) != want {
			t.Errorf("%s has the faults %q, want %d", statement, faults, want)
		}
	}
}

// faultsOfStatements returns a message for each statement that breaks a rule of the guide for contributors.
func faultsOfStatements(file source) []string {
	var faults []string
	report := func(node ast.Node, advice string) {
		faults = append(faults, fmt.Sprintf("%s: %s", file.position(node), advice))
	}

	ast.PreorderStack(file.File, nil, func(node ast.Node, ancestors []ast.Node) bool {
		switch node := node.(type) {
		case *ast.AssignStmt:
			if len(node.Rhs) > 1 && !isSwap(node) && !isPair(node, ancestors[len(ancestors)-1]) {
				report(node, "assign one variable in each statement, except in a swap or a pair")
			}
		case *ast.BinaryExpr:
			if node.Op == token.LOR && (isAnd(node.X) || isAnd(node.Y)) {
				report(node, "add parentheses where && meets ||")
			}
		case *ast.IfStmt:
			if hidesEffect(node) {
				report(node, "move the statement out of the head of the if")
			}
		}
		return true
	})
	return faults
}

// isSwap reports whether a value reads an earlier target, so that one statement for each target would differ.
func isSwap(assignment *ast.AssignStmt) bool {
	for i, target := range assignment.Lhs {
		for _, value := range assignment.Rhs[i+1:] {
			if mentions(value, target) {
				return true
			}
		}
	}
	return false
}

// isPair reports whether an assignment has the form of a pair: two variables, either in the head of a statement,
// or with values that call nothing but len. Whether the two belong together is for the reviewer to judge.
func isPair(assignment *ast.AssignStmt, parent ast.Node) bool {
	if len(assignment.Lhs) != 2 {
		return false
	}
	for _, target := range assignment.Lhs {
		if _, ok := target.(*ast.Ident); !ok {
			return false
		}
	}

	switch parent.(type) {
	case *ast.IfStmt, *ast.ForStmt, *ast.SwitchStmt:
		return true
	}
	for node := range ast.Preorder(assignment) {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) != "len" {
			return false
		}
	}
	return true
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

// hidesEffect reports whether the head of an if does more than declare variables, or assign the err or ok
// that the condition tests.
func hidesEffect(statement *ast.IfStmt) bool {
	assignment, ok := statement.Init.(*ast.AssignStmt)
	if !ok {
		return statement.Init != nil
	}
	isTestedResult := func(target ast.Expr) bool {
		name := types.ExprString(target)
		return (name == "err" || name == "ok") && mentions(statement.Cond, target)
	}
	return assignment.Tok != token.DEFINE && !slices.ContainsFunc(assignment.Lhs, isTestedResult)
}

func mentions(e, target ast.Expr) bool {
	for node := range ast.Preorder(e) {
		if part, ok := node.(ast.Expr); ok && types.ExprString(part) == types.ExprString(target) {
			return true
		}
	}
	return false
}

var testCommand = regexp.MustCompile(`go test(?: -[a-z]+ [a-z]+)*((?: \./[a-z0-9/]+)+)`)

func TestEveryPackageIsTested(t *testing.T) {
	var tested []string
	for _, name := range goFiles(t) {
		if strings.HasSuffix(name, "_test.go") {
			tested = append(tested, path.Dir(name))
		}
	}
	docs := map[string]string{}
	for _, file := range productFiles(t) {
		docs[file.dir()] += strings.Join(strings.Fields(file.Doc.Text()), " ")
	}
	for dir, doc := range docs {
		command := testCommand.FindStringSubmatch(doc)
		if command == nil {
			if !slices.Contains(tested, dir) && !partCommand.MatchString(doc) {
				t.Errorf("%s has no tests, and its package comment names no command that tests it", dir)
			}
			continue
		}
		for named := range strings.FieldsSeq(command[1]) {
			if !slices.Contains(tested, path.Clean(named)) {
				t.Errorf("the package comment of %s names %s, which has no tests", dir, named)
			}
		}
	}
}
