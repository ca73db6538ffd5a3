package operations_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/verdict"
)

// story causes a problem, calls operator.reads, and follows the remedy. Each choice in a remedy has its own story.
type story[Site any] struct {
	remedy verdict.Remedy
	name   string
	play   func(Site)
}

// operator has only the command line.
type operator struct {
	t          *testing.T
	remedy     verdict.Remedy
	command    func(args ...string) (stdout, stderr string, code int)
	eventually func(check func() error)
	advice     string // advice is the remedy as it was printed.
}

func gives(f verdict.Finding, r verdict.Remedy) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(r.Template()), "%s", ".+")
	return regexp.MustCompile("(?s)^"+pattern+"$").MatchString(f.Do) && !strings.Contains(f.Do, "%!")
}

// awaits repeats "status" until the verdict is as wanted.
func (o *operator) awaits(wanted func(verdict.Verdict) bool) {
	o.eventually(func() error {
		out, said, code := o.command("status", "-json")
		var status struct{ Verdict verdict.Verdict }
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return fmt.Errorf("status: %w: %s", err, said)
		}
		if (code == 1) != (status.Verdict.Severity() == verdict.Failing) {
			o.t.Errorf("status exits with %d: %+v", code, status.Verdict)
		}
		if !wanted(status.Verdict) {
			return fmt.Errorf("after the advice %q: %+v", o.advice, status.Verdict)
		}
		return nil
	})
}

// reads waits for a verdict of the given severity, and a finding with the text and the story's remedy.
func (o *operator) reads(severity verdict.Severity, text string) {
	o.awaits(func(v verdict.Verdict) bool { return v.Severity() == severity && o.finds(v, text) })
}

func (o *operator) finds(v verdict.Verdict, text string) bool {
	for _, f := range v.Findings {
		if gives(f, o.remedy) && strings.Contains(f.What+f.Do, text) {
			o.advice = f.Do
			return true
		}
	}
	return false
}

// copies returns the words of the advice's command with a prefix. The blanks are pairs of a word and its replacement.
func (o *operator) copies(prefix string, blanks ...string) []string {
	o.t.Helper()
	found := regexp.MustCompile("coordinator (" + prefix + "[^`;,]*)").FindStringSubmatch(o.advice)
	if found == nil {
		o.t.Fatalf("the advice lacks the command %q: %s", prefix, o.advice)
	}
	return strings.Fields(strings.NewReplacer(blanks...).Replace(found[1]))
}

// obeys runs a command of the advice.
func (o *operator) obeys(prefix string, blanks ...string) {
	o.t.Helper()
	o.runs(o.copies(prefix, blanks...)...)
}

func (o *operator) runs(args ...string) string {
	o.t.Helper()
	out, said, code := o.command(args...)
	if code != 0 {
		o.t.Fatalf("%q: exit %d\n%s%s", args, code, out, said)
	}
	return out
}

// finishes expects that the advice was read, and that all is well, apart from the tolerated remedies.
func (o *operator) finishes(tolerated ...verdict.Remedy) {
	if o.advice == "" {
		o.t.Fatal("the story has not read its remedy")
	}
	o.awaits(func(v verdict.Verdict) bool {
		only := func(r verdict.Remedy) bool { return len(v.Findings) == 1 && gives(v.Findings[0], r) }
		return v.Severity() == verdict.OK || slices.ContainsFunc(tolerated, only)
	})
}
