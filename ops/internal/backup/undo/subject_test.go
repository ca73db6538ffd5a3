package undo

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/progress"
)

// minute returns a time relative to the first backup. The second backup is at minute 60.
func minute(m float64) time.Time { return firstMoment.Add(time.Duration(m * float64(time.Minute))) }

func wroteAt(m float64, value string) backuptest.Held {
	return backuptest.Wrote(minute(m).UnixNano(), value)
}

// request is a line without its number. A later field replaces an earlier one of the same name.
type request string

func by(subject string, h backuptest.Held) request {
	return request(fmt.Sprintf(`{"time":%q,"subject":%q,"tenant":"shop","key":"k","version":%q,"outcome":"ok"`,
		archive.FormatMoment(time.Unix(0, h.Version.Timestamp)), subject, h.Version.Change()))
}

func (r request) with(fields string) request { return r + "," + request(fields) }

// wholeLog numbers the lines, and ends the run.
func wholeLog(requests []request) (log string) {
	for i, r := range requests {
		log += fmt.Sprintf(`%s,"run":"r","seq":%d}`+"\n", r, i+1)
	}
	return log + fmt.Sprintf(`{"run":"r","last_seq":%d,"end":true}`, len(requests))
}

// subjectCase is the history of one key, which the subject "deploy" has damaged.
type subjectCase struct {
	backups []backuptest.Held // The live key is as in the last backup.
	log     []request
	want    string // want is a part of what try returns.
}

// try runs the undo, and describes the decision and what was written.
func (c subjectCase) try(t *testing.T, opts Options) (string, *Report) {
	var paths []string
	for i, h := range c.backups {
		paths = append(paths, h.Save(t, minute(float64(60*i/(len(c.backups)-1)))))
	}
	got := "unselected"
	opts.From = firstMoment
	opts.To = secondMoment
	opts.SkipConflicts = true
	each := opts.Each
	opts.Each = func(k *Decision) error {
		got = cmp.Or(k.Reason, string(k.Action))
		if k.LaterWriter != "" {
			got += " after " + k.LaterWriter
		}
		if each != nil {
			return each(k)
		}
		return nil
	}
	opts.Tenant = "shop"
	if opts.KeyFiles == nil {
		opts.Subject = "deploy"
		opts.Logs = []string{"-"}
	}
	if opts.Stdin == nil {
		opts.Stdin = strings.NewReader(wholeLog(c.log))
	}

	server := &oneKey{live: c.backups[len(c.backups)-1].Version}
	report, err := Run(t.Context(), server.conn(), paths, opts, progress.Silent{})
	if err != nil {
		got = err.Error()
	}
	if written := server.mutation.Kind != coord.MutationNone; written != (got == "restore" || got == "delete") {
		t.Errorf("%q with the mutation %v", got, server.mutation)
	}
	return fmt.Sprintf("%s %s", got, server.mutation.Value), report
}

func TestUndoBySubjectDecidesEachKey(t *testing.T) {
	type held = []backuptest.Held
	type log = []request
	var none backuptest.Held
	old := wroteAt(-0.5, "old")
	good := wroteAt(10, "good")
	better := wroteAt(20, "better")
	removed := wroteAt(20, "")
	bad := wroteAt(40, "bad")
	later := wroteAt(45, "later")
	worse := wroteAt(50, "worse")
	erased := wroteAt(50, "")
	inDoubt := func(subject string, m float64) request {
		return by(subject, wroteAt(m, "?")).with(`"version":"","outcome":"in_doubt"`)
	}
	app := func(h backuptest.Held) request { return by("app", h) }
	deploy := func(h backuptest.Held) request { return by("deploy", h) }
	replaced := func(r request) request { return r.with(`"version":""`) }
	retried := func(r request) request { return r.with(`"version":"","duplicate":true`) }

	for name, c := range map[string]subjectCase{
		"overwritten twice": {held{old, bad, worse}, log{deploy(bad), deploy(worse)}, "restore old"},
		"created":           {held{none, bad}, log{deploy(bad)}, "delete"},
		"good in between":   {held{old, good, bad}, log{app(good), deploy(bad)}, "restore good"},
		"good deletion":     {held{old, removed, bad}, log{app(removed), deploy(bad)}, "delete"},
		"back to the first": {held{old, good, wroteAt(40, "old")}, log{app(good), deploy(bad)}, "restore good"},
		"only in between":   {held{none, good, none}, log{app(good), deploy(erased)}, "restore good"},
		"times mislead": {
			held{old, good, bad}, log{deploy(bad), app(good).with(`"time":"2026-03-01T12:55:00Z"`)}, "restore good",
		},

		"good write not held":    {held{old, good, bad}, log{app(good), app(better), deploy(bad)}, "no backup holds"},
		"good creation not held": {held{none, erased}, log{app(good), deploy(erased)}, "no backup holds"},
		"good deletion not held": {held{old, bad}, log{app(removed), deploy(bad)}, "no backup holds"},
		"good write last":        {held{old, later}, log{deploy(bad), app(later)}, `written by "app" at`},
		"good write enclosed":    {held{old, worse}, log{deploy(bad), app(later), deploy(worse)}, `written by "app"`},
		"delayed good write":     {held{old, better, good, bad}, log{app(good), app(better), deploy(bad)}, "was last"},
		"version without a line": {held{old, good, bad}, log{deploy(bad)}, unexplained},
		"last without a line":    {held{old, later}, log{deploy(bad)}, unexplained},
		"undone before":          {held{old, bad, wroteAt(55, "old")}, log{deploy(bad)}, "unselected"},

		"wrote before too": {held{old, bad}, log{deploy(old), deploy(bad)}, "restore old"},
		"only before":      {held{old, good}, log{deploy(old), app(good)}, "unselected"},
		"only afterwards":  {held{old, good}, log{app(good), deploy(wroteAt(60.5, "late"))}, "unselected"},
		"slow clock":       {held{old, wroteAt(-0.1, "bad")}, log{deploy(wroteAt(-0.1, "bad"))}, "restore old"},

		"refusal":             {held{old, bad}, log{deploy(bad), app(later).with(`"outcome":"FORBIDDEN"`)}, "restore"},
		"no change":           {held{old, bad}, log{deploy(bad), app(later).with(`"outcome":"unchanged"`)}, "restore"},
		"other database":      {held{old, bad}, log{deploy(bad), app(later).with(`"db":1`)}, "restore"},
		"other tenant":        {held{old, bad}, log{deploy(bad), app(later).with(`"tenant":"crm"`)}, "restore"},
		"replay of a good":    {held{old, good}, log{deploy(good).with(`"duplicate":true`), app(good)}, "unselected"},
		"replay of a bad":     {held{old, bad}, log{app(bad).with(`"duplicate":true`), deploy(bad)}, "restore old"},
		"two claim a version": {held{old, bad}, log{app(bad), deploy(bad)}, `written by "app"`},
		"two issuers":         {held{old, bad}, log{deploy(good).with(`"issuer":"x"`), deploy(bad)}, "-issuer"},

		"good in doubt":         {held{old, bad}, log{inDoubt("app", 10), deploy(bad)}, "cannot tell"},
		"good in doubt, before": {held{old, good, bad}, log{inDoubt("app", 5), app(good), deploy(bad)}, "restore good"},
		"bad in doubt":          {held{old, bad}, log{inDoubt("deploy", 40)}, "cannot tell"},
		"bad in doubt, retried": {held{old, bad}, log{inDoubt("deploy", 39), deploy(bad)}, "restore old"},
		"bad in doubt, first":   {held{old, good, bad}, log{inDoubt("deploy", 5), app(good), deploy(bad)}, "cannot"},
		"bad without effect":    {held{old, old}, log{inDoubt("deploy", 40)}, "unselected"},

		// Under a unique index, a retry has no version, and neither has a write that its own batch has replaced.
		"good replaced":       {held{old, bad}, log{replaced(app(later)), deploy(bad)}, "cannot tell"},
		"bad replaced":        {held{old, later}, log{replaced(deploy(bad)), app(later)}, "cannot tell"},
		"bad replaced by bad": {held{old, worse}, log{replaced(deploy(bad)), deploy(worse)}, "restore old"},
		"good retried":        {held{old, good, bad}, log{app(good), deploy(bad), retried(app(later))}, "restore good"},
		"bad retried":         {held{old, good}, log{app(good), retried(deploy(bad)), deploy(old)}, "unselected"},

		"first undecided":       {held{old.AsUndecided(), bad}, log{deploy(bad)}, failedRequest},
		"undecided, but logged": {held{old, good.AsUndecided(), bad}, log{app(good), deploy(bad)}, "restore good"},
		"locked in the second":  {held{old, worse.AsUndecided()}, log{deploy(wroteAt(60.1, "worse"))}, inFlight},
	} {
		if got, _ := c.try(t, Options{}); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestUndo_KeyThatHasItsTargetIsNoConflict(t *testing.T) {
	type held = []backuptest.Held
	type log = []request
	var none backuptest.Held
	old := wroteAt(-0.5, "old")
	good := wroteAt(10, "good")
	bad := wroteAt(40, "bad")
	oldAgain := wroteAt(45, "old")
	goodAgain := wroteAt(45, "good")
	finished := wroteAt(45, "")
	flushed := wroteAt(50, "")
	app := func(h backuptest.Held) request { return by("app", h) }
	deploy := by("deploy", bad)
	versionless := func(h backuptest.Held) request { return app(h).with(`"version":""`) }
	const named = `none after "app" at 2026-03-01T12:45:00`

	for name, c := range map[string]subjectCase{
		"finished job":        {held{none, finished}, log{deploy, app(finished)}, "none "},
		"collected tombstone": {held{none, none}, log{deploy, app(finished)}, "none "},
		"good write deleted":  {held{none, flushed}, log{deploy, app(goodAgain), by("deploy", flushed)}, named},
		"counter":             {held{old, oldAgain}, log{deploy, app(oldAgain)}, named},
		"target in between":   {held{old, good, goodAgain}, log{app(good), deploy, app(goodAgain)}, named},
		"without a version":   {held{old, oldAgain}, log{deploy, versionless(oldAgain)}, named},

		"other expiry":    {held{old, oldAgain.Until(minute(500))}, log{deploy, app(oldAgain)}, `written by "app"`},
		"not the target":  {held{old, good, oldAgain}, log{app(good), deploy, app(oldAgain)}, `written by "app"`},
		"target not held": {held{old, oldAgain}, log{app(good), deploy, app(oldAgain)}, `written by "app"`},
		"target in doubt": {held{old, oldAgain}, log{versionless(good), deploy, app(oldAgain)}, `written by "app"`},
		"target without a line": {
			held{old, old, good, wroteAt(42, "other"), oldAgain}, log{deploy, app(oldAgain)}, `written by "app"`,
		},
		"target may have failed": {held{old.AsUndecided(), oldAgain}, log{deploy, app(oldAgain)}, `written by "app"`},
	} {
		got, _ := c.try(t, Options{})
		if !strings.HasPrefix(got, c.want) || (c.want == "none " && got != c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestUndo_ConflictHasItsContentsAsFarAsKnown(t *testing.T) {
	type held = []backuptest.Held
	type log = []request
	old := wroteAt(-0.5, "old")
	good := wroteAt(10, "\xff").Until(minute(500))
	bad := wroteAt(40, "bad")
	later := wroteAt(45, "later")
	erased := wroteAt(45, "")
	overwrite := log{by("deploy", bad), by("app", later)}
	afterGood := append(log{by("app", good)}, overwrite...)
	current := fmt.Sprintf(`{"key":"k","value":"later"} %s `, later.Version.Change())

	for name, c := range map[string]subjectCase{
		"first backup": {held{old, later}, overwrite, current + `{"key":"k","value":"old"}`},
		"created":      {held{{}, later}, overwrite, current + absentLine},
		"expired":      {held{old.Until(minute(90)), later}, overwrite, current + absentLine},
		"deleted":      {held{old, erased}, overwrite, absentLine + `  {"key":"k","value":"old"}`},
		"not held":     {held{old, later}, afterGood, current},
		"in between": {
			held{old, good, later}, afterGood,
			current + fmt.Sprintf(`{"key":"k","value_base64":"/w==","expires_at_ms":%d}`, minute(500).UnixMilli()),
		},
	} {
		var got string
		c.try(t, Options{Each: func(k *Decision) error {
			got = fmt.Sprintf("%s %s %s", []byte(k.Current), k.CurrentVersion, []byte(k.LastGood))
			return nil
		}})
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestUndoBySubjectObeysItsOptions(t *testing.T) {
	old := wroteAt(-5, "old")
	good := wroteAt(10, "good")
	bad := wroteAt(40, "bad")
	c := subjectCase{backups: []backuptest.Held{old, good, bad}}
	c.log = []request{by("deploy", good).with(`"issuer":"x"`), by("deploy", bad)}
	if got, _ := c.try(t, Options{Issuer: new("")}); got != "restore good" {
		t.Errorf("with an issuer: %q", got)
	}

	c.log = []request{by("deploy", good), by("deploy", bad)}
	if got, r := c.try(t, Options{Start: minute(20)}); got != "restore good" || r.Earlier != 1 {
		t.Errorf("with a start: %q and %+v", got, r)
	}
	if got, r := c.try(t, Options{End: minute(20)}); !strings.Contains(got, "after -to") || r.Later != 1 {
		t.Errorf("with an end: %q and %+v", got, r)
	}

	lacking := strings.SplitN(wholeLog(c.log), "\n", 2)[1]
	c.backups = []backuptest.Held{old, bad}
	if got, _ := c.try(t, Options{Stdin: strings.NewReader(lacking)}); !strings.Contains(got, "1 gap") {
		t.Errorf("with a gap: %q", got)
	}
	got, r := c.try(t, Options{Stdin: strings.NewReader(lacking), AcceptHoles: true})
	if got != "restore old" || len(r.Holes) != 1 {
		t.Errorf("with an accepted gap: %q and %+v", got, r)
	}
}

func TestUndoCountsExpiredValuesAndUnexplainedVersions(t *testing.T) {
	good := wroteAt(10, "good")
	bad := wroteAt(40, "bad")
	c := subjectCase{backups: []backuptest.Held{{}, good.Until(minute(90)), bad}}
	c.log = []request{by("app", good), by("deploy", bad)}
	if got, r := c.try(t, Options{}); got != "delete " || r.Tenants[0].Expired != 1 {
		t.Errorf("got %q and %+v, want an expired value", got, r.Tenants[0])
	}

	c.backups = []backuptest.Held{{}, good, bad, bad}
	c.log = []request{by("app", good), by("deploy", bad).with(`"key":"other"`)}
	if _, r := c.try(t, Options{AcceptHoles: true}); r.Unexplained != 1 || len(r.Holes) != 1 {
		t.Errorf("got %+v, want one unexplained version", r)
	}
}

func TestUndo_VersionWithoutALineIsAGap(t *testing.T) {
	old := wroteAt(-0.5, "old")
	bad := wroteAt(40, "bad")
	for name, log := range map[string][]request{
		"a key without lines":       {by("deploy", bad).with(`"key":"other"`)},
		"a key with an earlier one": {by("deploy", old)},
	} {
		c := subjectCase{backups: []backuptest.Held{old, bad}, log: log}
		if got, _ := c.try(t, Options{}); !strings.Contains(got, "nothing was written: no line explains 1 version") {
			t.Errorf("%s: got %q, want a gap", name, got)
		}
	}
}

func TestUndo_FewerLogsThanCoordinatorsAreAGap(t *testing.T) {
	bad := wroteAt(40, "bad")
	c := subjectCase{backups: []backuptest.Held{wroteAt(-5, "old"), bad}, log: []request{by("deploy", bad)}}
	for coordinators, want := range map[int]string{1: "restore old", 2: "nothing was written: 2 coordinators"} {
		if got, _ := c.try(t, Options{Coordinators: coordinators}); !strings.Contains(got, want) {
			t.Errorf("with %d coordinators: got %q, want %q", coordinators, got, want)
		}
	}
}

func TestUndo_PeriodBeginsWithTheLineOfAPutThatWasUnderWay(t *testing.T) {
	bad := wroteAt(40, "bad")
	arrival := minute(40).Add(putAge)
	line := by("deploy", bad).with(fmt.Sprintf(`"time":%q`, archive.FormatMoment(arrival)))
	c := subjectCase{backups: []backuptest.Held{wroteAt(-5, "old"), bad}, log: []request{line}}
	if got, _ := c.try(t, Options{Start: arrival}); got != "restore old" {
		t.Errorf("got %q", got)
	}
}

func TestUndo_BackupLaterInTheSecondOfFromHidesNoBadWrite(t *testing.T) {
	start := minute(30)
	bad := backuptest.Wrote(start.Add(200*time.Millisecond).UnixNano(), "bad")
	paths := []string{
		wroteAt(-5, "old").Save(t, firstMoment), bad.Save(t, start.Add(400*time.Millisecond)),
		bad.Save(t, secondMoment),
	}
	opts := Options{Tenant: "shop", Start: start, From: start.Add(time.Second - 1), To: secondMoment}
	server := &oneKey{live: bad.Version}
	if r, err := Run(t.Context(), server.conn(), paths, opts, progress.Silent{}); err != nil || r.Earlier != 1 {
		t.Errorf("without a subject: %+v, %v", r, err)
	}

	opts.Subject = "deploy"
	opts.Logs = []string{"-"}
	opts.Stdin = strings.NewReader(wholeLog([]request{by("deploy", bad)}))
	_, err := Run(t.Context(), server.conn(), paths, opts, progress.Silent{})
	if err != nil || string(server.mutation.Value) != "old" {
		t.Errorf("with a subject: %v, %v", server.mutation, err)
	}
}

func TestVersionsInKeysMustCoverTheBackupsInBetween(t *testing.T) {
	old := wroteAt(-5, "old")
	bad := wroteAt(40, "bad")
	for want, between := range map[string]backuptest.Held{"restore old": old, otherBetween: wroteAt(10, "good")} {
		c := subjectCase{backups: []backuptest.Held{old, between, bad}}
		opts := Options{KeyFiles: []string{"-"}, Stdin: strings.NewReader(lineOf(bad, ""))}
		if got, _ := c.try(t, opts); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUndoBySubjectFollowsTheTenantThroughThePeriod(t *testing.T) {
	type backup func(backuptest.Held, time.Time) string
	in := func(tenant format.Tenant) backup {
		return func(h backuptest.Held, moment time.Time) string { return h.SaveIn(t, moment, tenant) }
	}
	createdAt := func(m float64) backup {
		return in(format.Tenant{ID: "shop", Keyspace: "shop", Audit: true, CreatedAt: minute(m).Unix()})
	}
	on := createdAt(-5)
	off := in(format.Tenant{ID: "shop", Keyspace: "shop"})
	unknown := func(h backuptest.Held, moment time.Time) string { return h.Save(t, moment) }
	absent := in(format.Tenant{ID: "other"})
	former := in(format.Tenant{ID: "shop", Keyspace: "former", Audit: true})

	good := wroteAt(10, "good")
	bad := wroteAt(40, "bad")
	for name, c := range map[string]struct {
		backups [3]backup
		want    string
	}{
		"always on":        {[3]backup{on, on, on}, "good []"},
		"switched off":     {[3]backup{on, on, off}, "good [shop]"},
		"switched on":      {[3]backup{off, on, on}, "1 gap"},
		"off for a while":  {[3]backup{on, off, on}, "1 gap"},
		"older backups":    {[3]backup{unknown, unknown, on}, "good []"},
		"new":              {[3]backup{absent, createdAt(5), createdAt(5)}, "good []"},
		"not new":          {[3]backup{absent, on, on}, "lacks tenant"},
		"restored":         {[3]backup{absent, absent, createdAt(45)}, "was restored"},
		"another customer": {[3]backup{absent, former, createdAt(35)}, "a former tenant"},
	} {
		var paths []string
		for i, h := range []backuptest.Held{{}, good, bad} {
			paths = append(paths, c.backups[i](h, minute(float64(30*i))))
		}
		server := &oneKey{live: bad.Version}
		r, err := Run(t.Context(), server.conn(), paths, Options{
			Tenant: "shop", From: firstMoment, To: secondMoment, Subject: "deploy", Logs: []string{"-"},
			Stdin: strings.NewReader(wholeLog([]request{by("app", good), by("deploy", bad)})),
		}, progress.Silent{})

		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s %v", server.mutation.Value, r.Unlogged)
		}
		if !strings.Contains(got, c.want) || (err != nil) != (server.mutation.Kind == coord.MutationNone) {
			t.Errorf("%s: got %q with %v, want %q", name, got, server.mutation, c.want)
		}
	}
}
