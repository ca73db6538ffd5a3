package service

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestOnlyTheJournalGetsPriorities(t *testing.T) {
	for _, c := range []struct {
		format     string
		redirected bool
		want       string
	}{
		{"json", false, "<7>,,<4>,<3>,<4>,<3>,<3>,"},
		{"text", false, "<7>,,<4>,<3>,<4>,<3>,<3>,"},
		{"json", true, ",,,,,,,"},
	} {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		must.Succeed(t, err)
		var stat syscall.Stat_t
		must.Succeed(t, syscall.Stat(file.Name(), &stat))
		if c.redirected {
			stat.Ino++
		}
		t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", stat.Dev, stat.Ino))

		log, err := logging.New(logging.Options{Level: "debug", Format: c.format, Output: Journal(file)})
		must.Succeed(t, err)
		log.Debug("a")
		log.Info("b", "key", "1 [ERROR] error: ")
		log.Warn("c")
		log.Error("d")
		log.Flush()
		fmt.Fprintln(Journal(file), "warning: e")
		PrintError(file, errors.New("two\nlines"))
		must.Succeed(t, file.Close())

		text, err := os.ReadFile(file.Name())
		must.Succeed(t, err)
		prefixes := regexp.MustCompile(`(?m)^(<\d>)?`).FindAllString(string(text), -1)
		if got := strings.Join(prefixes, ","); got != c.want {
			t.Errorf("%+v: got %s in\n%s", c, got, text)
		}
	}
}
