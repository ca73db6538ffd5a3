package layout

import (
	"go/ast"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// partList is the content of ops/test/parts.txt.
type partList struct {
	names  []string
	owners map[string]string // owners has the part that names a package.
	shared []string          // shared are the packages whose tests belong to several parts.
}

func readParts(t *testing.T) partList {
	t.Helper()
	list := partList{owners: map[string]string{}}
	text := must.Value(os.ReadFile(path.Join(root, "ops/test/parts.txt")))(t)
	for _, row := range regexp.MustCompile(`(?m)^([a-z*]+) *\|.*\|(.*)$`).FindAllStringSubmatch(string(text), -1) {
		name := row[1]
		packages := strings.Fields(row[2])
		if name == "*" {
			list.shared = packages
			continue
		}
		list.names = append(list.names, name)
		for _, dir := range packages {
			list.owners[dir] = name
		}
	}
	return list
}

// ownerOf returns the part that names a package or its nearest parent, or "".
func (l partList) ownerOf(dir string) string {
	for dir != "." && l.owners[dir] == "" {
		dir = path.Dir(dir)
	}
	return l.owners[dir]
}

// namedBy returns the part with which the name of a test begins, or "".
func (l partList) namedBy(test string) string {
	prefix, _, found := strings.Cut(strings.ToLower(strings.TrimPrefix(test, "Test")), "_")
	if !found || !slices.Contains(l.names, prefix) {
		return ""
	}
	return prefix
}

// quickTests returns the names of a file's tests, unless the file needs a build tag.
func quickTests(file source) (names []string) {
	if !strings.HasSuffix(file.name, "_test.go") || strings.HasPrefix(file.text, "//go:build") {
		return nil
	}
	for _, declaration := range file.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if ok && f.Recv == nil && strings.HasPrefix(f.Name.Name, "Test") && f.Name.Name != "TestMain" {
			names = append(names, f.Name.Name)
		}
	}
	return names
}

func TestEveryTestHasAPartAndEveryPartATest(t *testing.T) {
	list := readParts(t)
	tests := map[string]int{}
	for _, file := range handWrittenFiles(t) {
		shared := slices.Contains(list.shared, file.dir())
		for _, test := range quickTests(file) {
			part := list.namedBy(test)
			switch {
			case shared && strings.HasPrefix(test, "TestRandomFaults"): // Random faults are directed at no part.
			case shared && part == "":
				t.Errorf("%s: begin %s with a part of ops/test/parts.txt, as in TestGC_Name", file.name, test)
			case shared:
				tests[part]++
			case list.ownerOf(file.dir()) == "":
				t.Errorf("%s belongs to no part of ops/test/parts.txt", file.name)
			case part != "" && part != list.ownerOf(file.dir()):
				t.Errorf("%s: no part would run %s, which names a part other than that of its package", file.name, test)
			default:
				tests[list.ownerOf(file.dir())]++
			}
		}
	}
	for _, part := range list.names {
		if tests[part] == 0 {
			t.Errorf("the part %s has no test", part)
		}
	}
}

func TestPartsNameExistingPackages(t *testing.T) {
	list := readParts(t)
	for dir, part := range list.owners {
		if _, err := os.Stat(path.Join(root, dir)); err != nil {
			t.Errorf("the part %s: %v", part, err)
		}
	}
	for _, entry := range must.Value(os.ReadDir(path.Join(root, "coord/internal")))(t) {
		if dir := "coord/internal/" + entry.Name(); list.owners[dir] == "" && !within(dir, testSupport) {
			t.Errorf("no part of ops/test/parts.txt names %s", dir)
		}
	}
}

var partCommand = regexp.MustCompile(`make test PART=([a-z]+)`)

func TestCommentsNameExistingParts(t *testing.T) {
	list := readParts(t)
	for _, file := range productFiles(t) {
		for _, found := range partCommand.FindAllStringSubmatch(file.text, -1) {
			if !slices.Contains(list.names, found[1]) {
				t.Errorf("%s names the unknown part %s", file.name, found[1])
			}
		}
	}
}

func TestTheGuideListsTheParts(t *testing.T) {
	guide := must.Value(os.ReadFile(path.Join(root, "ops/docs/testing.md")))(t)
	_, section, _ := strings.Cut(string(guide), "\n## Testing one part\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed []string
	for _, row := range regexp.MustCompile(`(?m)^\|.*`).FindAllString(section, -1) {
		for _, name := range regexp.MustCompile("`([a-z]+)`").FindAllStringSubmatch(row, -1) {
			listed = append(listed, name[1])
		}
	}
	slices.Sort(listed)
	if want := slices.Sorted(slices.Values(readParts(t).names)); !slices.Equal(listed, want) {
		t.Errorf("the guide lists the parts %v, want %v", listed, want)
	}
}

func TestHelpAndAnUnknownPartListTheParts(t *testing.T) {
	for arguments, fails := range map[string]bool{"help": false, "test PART=unknown": true, "test PART=*": true} {
		command := exec.Command("make", strings.Fields(arguments)...)
		command.Dir = root
		out, err := command.CombinedOutput()
		if (err != nil) != fails {
			t.Errorf("make %s: error %v:\n%s", arguments, err, out)
		}
		for _, part := range readParts(t).names {
			if !strings.Contains(string(out), "\n  "+part+" ") {
				t.Errorf("make %s does not list the part %s", arguments, part)
			}
		}
	}
}
