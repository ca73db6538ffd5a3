package layout

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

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
