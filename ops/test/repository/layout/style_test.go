package layout

import (
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A line may be wider than maxColumns if it has a string that people search for, but only maxWide of 1,000 lines.
const (
	maxColumns = 120
	maxWide    = 8
)

func TestLinesAreNarrow(t *testing.T) {
	var lines, wide int
	for _, file := range productFiles(t) {
		text, err := os.ReadFile(path.Join(root, file.name))
		if err != nil {
			t.Fatal(err)
		}
		code := strings.Split(string(text), "\n")
		for _, group := range file.Comments {
			for _, comment := range group.List {
				at := file.positions.Position(comment.Pos()).Line - 1
				code[at] = strings.TrimRight(strings.TrimSuffix(code[at], comment.Text), " \t")
			}
		}
		for i, line := range code {
			if line != "" {
				lines++
			}
			if width := len(strings.ReplaceAll(line, "\t", "    ")); width > maxColumns {
				wide++
				if !strings.ContainsAny(line, "\"`") {
					t.Errorf("%s:%d has %d columns, want at most %d", file.name, i+1, width, maxColumns)
				}
			}
		}
	}
	if 1000*wide > maxWide*lines {
		t.Errorf("%d of %d lines are wider than %d columns, want at most %d of 1,000", wide, lines, maxColumns, maxWide)
	}
}

func TestNoAssignmentHidesInAnIf(t *testing.T) {
	for _, file := range productFiles(t) {
		for node := range ast.Preorder(file.File) {
			statement, ok := node.(*ast.IfStmt)
			if !ok {
				continue
			}
			tested := func(target ast.Expr) bool { return mentions(statement.Cond, target) }
			init, ok := statement.Init.(*ast.AssignStmt)
			if ok && init.Tok == token.ASSIGN && !slices.ContainsFunc(init.Lhs, tested) {
				t.Errorf("%s: the condition ignores the assignment; move that up", file.positions.Position(init.Pos()))
			}
		}
	}
}

func mentions(condition, target ast.Expr) bool {
	for node := range ast.Preorder(condition) {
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
			if !slices.Contains(tested, dir) {
				t.Errorf("%s has no tests, and its package comment names no go test command", dir)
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
