package undo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// The histories of the subject's keys are in memory. These numbers limit it, by rough sizes in bytes.
const (
	maxHistoryBytes = 2 << 30
	historyBytes    = 200
	writeBytes      = 100
)

// heartbeatWait is how long after a moment every healthy coordinator has written a line or a heartbeat.
const heartbeatWait = writelog.HeartbeatInterval * 3 / 2

// loggedWrite is a line that may have changed a key.
type loggedWrite struct {
	Tenant, Key string
	Author      author
	Version     coord.ChangeID
	At          time.Time
	Duplicate   bool
	Transaction transactionID
}

// time returns when the write took effect: by its version if it has one, and otherwise by its line.
func (w *loggedWrite) time() time.Time {
	if w.Version == (coord.ChangeID{}) {
		return w.At
	}
	return time.Unix(0, w.Version.Timestamp)
}

// subjectLog is what the logs of writes say about the keys that Options.Subject wrote.
//
// Which keys those are is known only at the end of the logs, and a pipe can be read only once. So the writes of all
// keys first go to a temporary file, from which the histories are filled.
type subjectLog struct {
	opts   *Options
	report *Report

	coverage *coverage
	pending  *scratch[loggedWrite]
	lines    atomic.Int64 // lines counts the lines that belong to the log of writes.
	issuers  map[string]bool

	histories map[string]map[string]*history // histories is by tenant and key.
	authors   map[author]*author
	bytes     int64
	// logged has the versions of all other keys. The zero version stands for the lines without one.
	logged   *versionFilter
	contents *scratch[*format.Version] // contents has the good versions of the backups in between.
}

// readLogs reads Options.Logs, once the two moments are known. It finds the tenants in which the subject wrote.
func (u *job) readLogs(ctx context.Context) (err error) {
	s := &subjectLog{
		opts: &u.opts, report: &u.report, coverage: newCoverage(u.report.From, u.report.To),
		issuers: map[string]bool{}, histories: map[string]map[string]*history{}, authors: map[author]*author{},
	}
	u.log = s
	if s.contents, err = newScratch[*format.Version](); err != nil {
		return err
	}
	if s.pending, err = newScratch[loggedWrite](); err != nil {
		return err
	}
	defer s.pending.close()

	// Right after the second backup, the log of an idle coordinator would seem to break off before it.
	select {
	case <-time.After(min(u.report.To.Add(heartbeatWait).Sub(u.now), heartbeatWait)):
	case <-ctx.Done():
		return ctx.Err()
	}

	defer u.reporter.Show(progress.Func(func() string {
		return "reading -log: " + human.Count(s.lines.Load(), "line")
	}))()
	for _, path := range u.opts.Logs {
		name := source.DisplayName(path)
		before := s.lines.Load()
		add := func(text []byte) error { return s.addLine(name, text) }
		if err := eachLine(ctx, path, u.opts.Stdin, add); err != nil {
			return fmt.Errorf("-log %s: %w", path, err)
		}
		if s.lines.Load() == before {
			u.reporter.Printf("warning: %s has no line of the log of writes", name)
		}
	}

	u.report.StaleLogs = s.coverage.stale()
	holes := s.coverage.holes()
	// No line names its coordinator, and an idle one writes none. So a file counts for one, and so does a run.
	if logs := max(len(u.opts.Logs), len(s.coverage.runs)); logs < u.opts.Coordinators {
		holes = append(holes, fmt.Sprintf("%d coordinators have run in the period, but the logs are those of %d; "+
			"give each one's with a -log of its own, even if it is empty", u.opts.Coordinators, logs))
	}
	if err := u.noteHoles(holes...); err != nil {
		return err
	}
	if err := s.checkSelection(); err != nil {
		return err
	}
	return s.fillHistories(ctx)
}

// noteHoles records what the undo cannot know, and fails unless the options accept that.
func (u *job) noteHoles(holes ...string) error {
	if len(holes) > 0 && !u.opts.AcceptHoles {
		return holeError(holes)
	}
	u.report.Holes = append(u.report.Holes, holes...)
	return nil
}

func holeError(holes []string) error {
	return fmt.Errorf("the period has %s, so nothing was written: %s. The undo needs whole, unfiltered logs, "+
		"with their rotated files. With -accept-gaps, the undo proceeds, but may miss bad writes and overwrite "+
		"good ones", human.Count(int64(len(holes)), "gap"), human.Abridge(holes, "; "))
}

// addLine takes any line of a log.
func (s *subjectLog) addLine(file string, text []byte) error {
	l := parseLogLine(text)
	if l == nil {
		return nil
	}
	s.lines.Add(1)
	ofOtherTenant := s.opts.Tenant != "" && l.Tenant != "" && l.Tenant != s.opts.Tenant
	if ofOtherTenant && l.Run == "" {
		return nil
	}
	if repeated := s.coverage.add(file, l); repeated || ofOtherTenant || !l.mayHaveWritten() {
		return nil
	}

	w := loggedWrite{
		Tenant: l.Tenant, Author: l.author, At: l.Time, Duplicate: l.Duplicate, Transaction: transactionOf(l),
	}
	var err error
	if w.Key, err = l.stored(); err != nil {
		return err
	}
	if l.Version != "" {
		if w.Version, err = coord.ParseChangeID(l.Version); err != nil {
			return fmt.Errorf(`"version": %w`, err)
		}
	}
	return s.addWrite(&w)
}

func (s *subjectLog) addWrite(w *loggedWrite) error {
	place := s.place(w)
	if w.Author.Subject == s.opts.Subject && place == 0 {
		s.issuers[w.Author.Issuer] = true
	}

	if s.isOfSubject(w) && s.opts.selects(w.Key) {
		switch {
		case place < 0:
			s.report.Earlier++
		case place > 0:
			s.report.Later++
		default:
			if err := s.addKey(w.Tenant, w.Key); err != nil {
				return err
			}
		}
	}

	if w.time().Before(s.report.From.Add(-writeSlack)) {
		return nil // The first backup has this write, or a later one.
	}
	return s.pending.add(*w)
}

func (s *subjectLog) isOfSubject(w *loggedWrite) bool {
	return w.Author.Subject == s.opts.Subject && (s.opts.Issuer == nil || w.Author.Issuer == *s.opts.Issuer)
}

// place returns -1 for a write before the period, 1 for a write after it, and otherwise 0.
//
// Where a backup bounds the period, the versions in that backup decide, and no clock does. Until they are known, a
// write near the backup's moment counts as in the period.
func (s *subjectLog) place(w *loggedWrite) int {
	start := s.report.Start
	end := s.report.End
	if w.Version == (coord.ChangeID{}) {
		end = end.Add(clockSlack)
	} else {
		if start.Equal(s.report.From) {
			start = start.Add(-writeSlack)
		} else if !w.Duplicate && !w.At.Before(start) {
			start = start.Add(-putAge) // The operator takes -from from the first bad line, not from its version.
		}
		if end.Equal(s.report.To) {
			end = end.Add(writeSlack)
		}
	}

	switch {
	case w.time().Before(start):
		return -1
	case w.time().After(end):
		return 1
	}
	return 0
}

func (s *subjectLog) addKey(tenant, key string) error {
	if s.histories[tenant] == nil {
		s.histories[tenant] = map[string]*history{}
	}
	if s.histories[tenant][key] != nil {
		return nil
	}
	s.histories[tenant][key] = new(history)
	return s.charge(historyBytes + len(key))
}

func (s *subjectLog) charge(bytes int) error {
	s.bytes += int64(bytes)
	if s.bytes > maxHistoryBytes {
		return fmt.Errorf("the subject's keys and their writes need more than %s of memory; "+
			"undo them in parts, with -tenant or -prefix", human.Size(maxHistoryBytes))
	}
	return nil
}

// checkSelection fails unless the options select the writes of exactly one author.
func (s *subjectLog) checkSelection() error {
	var issuers []string
	for _, issuer := range slices.Sorted(maps.Keys(s.issuers)) {
		issuers = append(issuers, human.Quote(issuer))
	}
	subject := human.Quote(s.opts.Subject)
	if s.opts.Issuer == nil && len(issuers) > 1 {
		return fmt.Errorf("several issuers have the subject %s; choose one with -issuer: %s",
			subject, human.Abridge(issuers, ", "))
	}
	if len(s.histories) > 0 {
		return nil
	}

	problem := fmt.Sprintf("the logs have no write of %s to the selected keys between %s and %s",
		subject, archive.FormatMoment(s.report.Start), archive.FormatMoment(s.report.End))
	if s.report.Earlier+s.report.Later > 0 {
		problem += fmt.Sprintf(", but %d before and %d after", s.report.Earlier, s.report.Later)
	}
	if s.opts.Issuer != nil && len(issuers) > 0 {
		problem += "; the subject's issuers are " + human.Abridge(issuers, ", ")
	}
	if len(s.report.Unlogged) > 0 {
		problem += "; the log of writes is or was off in these tenants: " + human.Abridge(s.report.Unlogged, ", ")
	}
	return errors.New(problem)
}

// fillHistories sorts the pending writes into the histories and the filter.
func (s *subjectLog) fillHistories(ctx context.Context) error {
	s.logged = newVersionFilter(s.lines.Load())
	err := s.pending.each(0, s.pending.size, func(w loggedWrite) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if h := s.histories[w.Tenant][w.Key]; h != nil {
			return s.addToHistory(h, &w)
		}
		s.logged.add(keyVersion{w.Tenant, w.Key, w.Version})
		return nil
	})

	for _, keys := range s.histories {
		for _, h := range keys {
			h.sort()
		}
	}
	return err
}

func (s *subjectLog) addToHistory(h *history, logged *loggedWrite) error {
	// The coordinator notices a write after the second backup by itself. One is kept to say who wrote.
	afterwards := logged.time().After(s.report.To.Add(writeSlack))
	if afterwards && h.afterwards != nil {
		return nil
	}

	bytes := writeBytes
	if s.authors[logged.Author] == nil {
		s.authors[logged.Author] = new(logged.Author)
		bytes += writeBytes + len(logged.Author.Subject) + len(logged.Author.Issuer)
	}
	w := write{
		version: logged.Version, at: logged.At.UnixNano(), author: s.authors[logged.Author],
		bad: s.isOfSubject(logged) && s.place(logged) == 0, duplicate: logged.Duplicate,
		transaction: logged.Transaction,
	}
	switch {
	case afterwards:
		h.afterwards = new(w)
	case w.version == coord.ChangeID{}:
		h.versionless = append(h.versionless, w)
	default:
		h.writes = append(h.writes, w)
	}
	return s.charge(bytes)
}

// see notes a version that a backup in between holds. The backups are numbered from 1, oldest first.
func (s *subjectLog) see(backup int32, tenant string, v *format.Version, version coord.ChangeID) error {
	h := s.histories[tenant][v.Key]
	if h == nil {
		s.countIfUnexplained(tenant, v, version)
		return nil
	}

	w := h.find(version)
	if w == nil {
		h.strangers.add(version)
		return nil
	}
	if w.backup > 0 {
		return nil
	}
	w.backup = backup
	if w.bad {
		return nil
	}
	w.content = s.contents.size
	return s.contents.add(v)
}

// countIfUnexplained counts a version from the period, of a key that the subject did not write, unless a line can
// explain it. The filter's errors can only lower the count.
func (s *subjectLog) countIfUnexplained(tenant string, v *format.Version, version coord.ChangeID) {
	if v.GetUndecided() || version.Timestamp <= s.report.From.UnixNano() {
		return
	}
	item := keyVersion{tenant, v.Key, version}
	if !s.logged.has(item) && !s.logged.has(keyVersion{tenant: tenant, key: v.Key}) {
		s.report.Unexplained++
		s.logged.add(item) // Several backups can hold the version.
	}
}

// checkExplained treats it as a hole if the backups hold versions without a line. Only they show that the log of a
// coordinator is missing which no longer runs.
func (u *job) checkExplained() error {
	if u.report.Unexplained == 0 {
		return nil
	}
	return u.noteHoles(fmt.Sprintf("no line explains %s in the backups, so a coordinator's log is missing, unless a "+
		"restore or an undo ran in the period", human.Count(u.report.Unexplained, "version")))
}

// close releases the temporary file, unless s is nil.
func (s *subjectLog) close() {
	if s != nil {
		s.contents.close()
	}
}
