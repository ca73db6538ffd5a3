package undo

import (
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// maxSpans limits the memory of a coverage. Only logs that were filtered or shuffled come near it.
const maxSpans = 50_000

// span is a range of sequence numbers whose lines were read.
// A heartbeat is an empty span, which begins after its number.
type span struct {
	start, end uint64    // The span has the numbers from start up to, but without, end.
	before     time.Time // No line with a lower number is later than before.
	after      time.Time // No line with a higher number is earlier than after.
}

// join extends s by a span that overlaps or touches it. At a shared edge, the closer bound wins.
func (s *span) join(other span) {
	if other.start < s.start || (other.start == s.start && other.before.Before(s.before)) {
		s.start = other.start
		s.before = other.before
	}
	if other.end > s.end || (other.end == s.end && other.after.After(s.after)) {
		s.end = other.end
		s.after = other.after
	}
}

// run is what the logs have of one process.
type run struct {
	file  string // file names a log with lines of the run.
	spans []span // spans is sorted, and no two touch.
	ended bool   // ended is set if the process has marked the end of its log.
}

// add records a span, and reports whether all of its numbers were there already.
func (r *run) add(s span) (repeated bool) {
	first := sort.Search(len(r.spans), func(i int) bool { return r.spans[i].end >= s.start })
	repeated = first < len(r.spans) && r.spans[first].start <= s.start && s.end <= r.spans[first].end

	end := first
	for ; end < len(r.spans) && r.spans[end].start <= s.end; end++ {
		s.join(r.spans[end])
	}
	r.spans = slices.Replace(r.spans, first, end, s)
	return repeated
}

// coverage finds out whether logs lack lines between two moments. The lines may come in any order, and more than once.
// It cannot notice a process of which the logs have no line at all; see job.checkExplained.
type coverage struct {
	from, to time.Time

	runs       map[string]*run
	spans      int
	unnumbered map[string]int64 // unnumbered counts the period's lines without a number, by file.
	dropped    map[string]int64 // dropped counts the period's lines that are reported as dropped, by file.
}

func newCoverage(from, to time.Time) *coverage {
	return &coverage{
		from: from, to: to, runs: map[string]*run{}, unnumbered: map[string]int64{}, dropped: map[string]int64{},
	}
}

// overlaps reports whether something between two times may be in the period.
func (c *coverage) overlaps(earliest, latest time.Time) bool {
	return !latest.Before(c.from) && earliest.Before(c.to)
}

// add records a line, a heartbeat or a report from a file. It reports whether the same line was added before.
func (c *coverage) add(file string, l *logLine) (repeated bool) {
	switch {
	case l.isReport():
		if l.Time.IsZero() || c.overlaps(l.Since, l.Time) {
			c.dropped[file] += l.Dropped
		}
		return false
	case l.Run == "":
		if c.overlaps(l.Time, l.Time) {
			c.unnumbered[file]++
		}
		return false
	case c.spans > maxSpans:
		return false
	}

	r := c.runs[l.Run]
	if r == nil {
		r = &run{file: file}
		c.runs[l.Run] = r
	}
	r.ended = r.ended || l.End
	s := span{l.Seq, l.Seq + 1, l.Time, l.Time}
	if l.isHeartbeat() {
		s = span{l.LastSeq + 1, l.LastSeq + 1, l.LastTime, l.Time}
	}

	c.spans -= len(r.spans)
	repeated = r.add(s)
	c.spans += len(r.spans)
	return repeated
}

// holes describes all that the logs may lack in the period.
func (c *coverage) holes() (holes []string) {
	for _, file := range slices.Sorted(maps.Keys(c.unnumbered)) {
		holes = append(holes, fmt.Sprintf("%s has %s without a number, as release 0.4.0 writes them, so nothing shows "+
			"whether others are missing", file, human.Count(c.unnumbered[file], "line")))
	}
	for _, file := range slices.Sorted(maps.Keys(c.dropped)) {
		holes = append(holes, fmt.Sprintf("%s reports that a coordinator has dropped %s",
			file, human.Count(c.dropped[file], "line")))
	}
	if c.spans > maxSpans {
		return append(holes, fmt.Sprintf("the logs have more than %d pieces, as if they were filtered", maxSpans))
	}

	for _, id := range slices.Sorted(maps.Keys(c.runs)) {
		for _, hole := range c.holesOf(c.runs[id]) {
			holes = append(holes, fmt.Sprintf("%s, run %s: %s", c.runs[id].file, human.Text(id), hole))
		}
	}
	return holes
}

func (c *coverage) holesOf(r *run) (holes []string) {
	previous := span{end: 1}
	for _, s := range r.spans {
		if s.start > previous.end && c.overlaps(previous.after, s.before) {
			when := "before " + archive.FormatMoment(s.before)
			if !previous.after.IsZero() {
				when = "after " + archive.FormatMoment(previous.after) + " and " + when
			}
			holes = append(holes, fmt.Sprintf("lines %d to %d are missing, %s", previous.end, s.start-1, when))
		}
		previous = s
	}

	// A process that has died was alive for at most the time until its next heartbeat.
	if !r.ended && c.overlaps(previous.after, previous.after.Add(writelog.HeartbeatInterval)) {
		holes = append(holes, fmt.Sprintf("the log breaks off at %s, because it was copied before the second backup, "+
			"or the coordinator crashed", archive.FormatMoment(previous.after)))
	}
	return holes
}

// stale describes the runs that break off before the period. After a crash, that is no hole. But a copy that is too old
// looks the same.
func (c *coverage) stale() (runs []string) {
	for _, id := range slices.Sorted(maps.Keys(c.runs)) {
		r := c.runs[id]
		last := r.spans[len(r.spans)-1].after
		if !r.ended && last.Add(writelog.HeartbeatInterval).Before(c.from) {
			runs = append(runs, fmt.Sprintf("%s, run %s, at %s", r.file, human.Text(id), archive.FormatMoment(last)))
		}
	}
	return runs
}
