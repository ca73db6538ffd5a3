package logging

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestBackgroundDoesNotRepeatItself(t *testing.T) {
	var out strings.Builder
	failed := Background(hclog.New(&hclog.LoggerOptions{Output: &out}))
	for range 100 {
		failed("replay hints", errors.New("connection refused"))
		failed("replay hints", errors.New("wrong password"))
		failed("refresh topology", errors.New("connection refused"))
	}
	if n := strings.Count(out.String(), "\n"); n != 3 {
		t.Fatalf("got %d lines, want one for each kind of work and error:\n%s", n, &out)
	}
}
