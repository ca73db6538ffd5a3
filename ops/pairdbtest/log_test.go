package pairdbtest

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

type recordedTest struct {
	testing.TB
	out *strings.Builder
}

func (r recordedTest) Output() io.Writer { return r.out }

func TestLogEndsWithTheTest(t *testing.T) {
	var out strings.Builder
	var log io.Writer
	t.Run("cluster", func(t *testing.T) {
		log = newTestLog(recordedTest{t, &out})
		fmt.Fprint(log, "in time")
	})
	fmt.Fprint(log, "late")
	if got := out.String(); got != "in time" {
		t.Errorf("the test's output is %q", got)
	}
}
