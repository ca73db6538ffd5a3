package layout

import (
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// maxPronouns is the limit for each 1,000 words of comments.
const maxPronouns = 25

var (
	word     = regexp.MustCompile(`[A-Za-z]+(?:'[a-z]+)?`)
	pronoun  = regexp.MustCompile(`(?i)^(it|its|it's|itself|they|them|their|theirs|themselves|these|those|others)$`)
	fragment = regexp.MustCompile(`(?i)^// (about|above|after|against|among|as|at|before|below|between|beyond|by|during|for|from|` +
		`in|into|of|on|over|per|since|than|that|through|to|under|until|which|whose|with|within|without)\s`)
)

func TestCommentsNameTheirSubject(t *testing.T) {
	var words, pronouns int
	for _, file := range productFiles(t) {
		// A trailing comment shares its line with the start or the end of a syntax node.
		code := map[int]bool{}
		ast.Inspect(file.File, func(node ast.Node) bool {
			if _, comment := node.(*ast.CommentGroup); comment || node == nil {
				return false
			}
			code[file.positions.Position(node.Pos()).Line], code[file.positions.Position(node.End()).Line] = true, true
			return true
		})
		for _, group := range file.Comments {
			for _, w := range word.FindAllString(group.Text(), -1) {
				if words++; pronoun.MatchString(w) {
					pronouns++
				}
			}
			first := group.List[0]
			if line := file.positions.Position(first.Pos()).Line; code[line] && fragment.MatchString(first.Text) {
				t.Errorf("%s:%d: %q is a fragment; begin with the subject", file.name, line, first.Text)
			}
		}
	}
	if rate := 1000 * float64(pronouns) / float64(words); !(rate <= maxPronouns) {
		t.Errorf("comments have %.1f pronouns in 1,000 words, want at most %d", rate, maxPronouns)
	}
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
