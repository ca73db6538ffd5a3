package undo

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// recordedLog returns the log of a process that writes some keys before, in and after a period, and is idle in between.
func recordedLog(t *testing.T) (lines []string, from, to time.Time) {
	virtualtime.Test(t, func(t *testing.T) {
		log := writelog.New(func(text []byte) error {
			lines = slices.AppendSeq(lines, strings.Lines(string(text)))
			return nil
		}, time.Now)
		write := func(keys ...string) time.Time {
			time.Sleep(5 * time.Second)
			for _, key := range keys {
				log.Add(&writelog.Line{Tenant: "shop", Key: key, Outcome: writelog.OK})
			}
			time.Sleep(5 * time.Second)
			return time.Now()
		}
		from = write("before")
		to = write("first", "middle", "last")
		write("after")
		must.Succeed(t, log.Close(t.Context()))
	})
	return lines, from, to
}

func TestHolesInTheLog(t *testing.T) {
	log, from, to := recordedLog(t)
	at := func(key string) int {
		return slices.IndexFunc(log, func(line string) bool { return strings.Contains(line, `"key":"`+key+`"`) })
	}
	without := func(key string) []string { return slices.Delete(slices.Clone(log), at(key), at(key)+1) }
	replaced := func(pattern, by string) (lines []string) {
		for _, line := range log {
			lines = append(lines, regexp.MustCompile(pattern).ReplaceAllString(line, by))
		}
		return lines
	}
	reversed := slices.Clone(log)
	slices.Reverse(reversed)
	ended := strings.Replace(log[at("last")+1], "}", `,"end":true}`, 1)

	for name, c := range map[string]struct {
		lines []string
		want  string
	}{
		"whole":             {log, ""},
		"still running":     {log[:at("after")], ""},
		"stopped in period": {append(slices.Clone(log[:at("last")+1]), ended), ""},
		"given twice":       {slices.Concat(log, log), ""},
		"overlapping":       {slices.Concat(log[at("middle"):], log[:at("last")]), ""},
		"reversed":          {reversed, ""},
		"lost before":       {without("before"), ""},
		"lost after":        {without("after"), ""},
		"rotated before":    {log[at("first")-1:], ""},
		"died before":       {log[:at("before")+1], ""},
		"journal":           {replaced(`^\{`, `Mar 01 12:00:00 a pairdb[7]: {"@level":"info","@message":"audit",`), ""},
		"compose":           {replaced(`^`, "pairdb-1  | "), ""},
		"behind half":       {replaced(`^`, `{"time":"20`), ""},

		"lost in the middle": {without("middle"), "lines 3 to 3 are missing"},
		"lost at the end":    {without("last"), "lines 4 to 4 are missing"},
		"rotated in period":  {log[at("middle"):], "lines 1 to 2 are missing"},
		"cut off in a burst": {log[:at("last")], "breaks off"},
		"cut off while idle": {log[:at("first")-1], "breaks off"},
		"damaged":            {replaced(`"middle.*`, ""), "lines 3 to 3 are missing"},
		"quoted in a key":    {replaced(`.*"middle`, "  | $0"), "lines 3 to 3 are missing"},
		"quoted and trimmed": {replaced(`.*"middle`, "| $0"), "lines 3 to 3 are missing"},
		"of release 0.4.0":   {replaced(`,"run":.*`, "}"), "3 lines without a number"},
		"reported":           {[]string{`{"dropped":3}`}, "dropped 3 lines"},
	} {
		seen := newCoverage(from, to)
		for _, line := range c.lines {
			if l := parseLogLine([]byte(line)); l != nil {
				seen.add("file", l)
			}
		}
		got := strings.Join(seen.holes(), "; ")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || (got == "" && len(seen.runs) == 0) {
			t.Errorf("%s: got %q in %d runs, want %q", name, got, len(seen.runs), c.want)
		}
	}
}
