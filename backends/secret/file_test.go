package secret

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "password")
	for _, unreadable := range []string{path, dir} {
		if _, err := ReadFile(unreadable); !errors.Is(err, ErrFile) {
			t.Errorf("%s: got %v, want ErrFile", unreadable, err)
		}
	}
	tooLong := strings.Repeat("x", maxFileBytes+1)
	for text, want := range map[string]string{"a": "a", " a b \r\n": " a b ", "\n": "", tooLong: ""} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadFile(path)
		if got.Reveal() != want || errors.Is(err, ErrFile) != (want == "") {
			t.Errorf("%.10q: got %.10q, %v, want %q", text, got.Reveal(), err, want)
		}
	}
}
