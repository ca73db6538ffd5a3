package recent

import (
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/term"
)

// maxResponseBytes ends the response to a check, after the current commit.
const maxResponseBytes = 256 << 10

// Quiet returns for how long, at least, none of some rows has changed. It looks no further back than asked.
func (l *Log) Quiet(rows *coord.Rows, lookBack time.Duration) time.Duration {
	// A commit that enters the log later is not older than now.
	now := time.Since(l.started)
	h := l.of(rows.Keyspace)
	ageOf := func(c *commit) time.Duration {
		if durable := c.durable.Load(); durable != notDurable {
			return max(now-time.Duration(durable), 0)
		}
		return 0
	}

	for i := len(h.changes) - 1; i >= 0; i-- {
		c := &h.changes[i]
		age := ageOf(c.commit)
		if age > lookBack {
			return age
		}
		if !c.concerns(rows) {
			continue
		}
		if report := c.reportOn(rows); report.Touched || report.BrokeLock {
			return age
		}
	}
	return ageOf(h.forgotten)
}

// Check returns the changes of some rows after the commit at the running time since. The response lacks its Rest and
// its incarnation. durable is the running time of a commit that was durable before the call.
func (l *Log) Check(rows *coord.Rows, since, durable time.Duration) (resp coord.CheckResponse) {
	h := l.of(rows.Keyspace)
	if since < h.forgotten.at {
		return coord.CheckResponse{Forgotten: true}
	}
	changes := h.changes[sort.Search(len(h.changes), func(i int) bool { return h.changes[i].commit.at > since }):]

	// A commit that is not durable yet is reported twice. Until then, a read may still find the previous version.
	resp.At.Clock = durable
	places := map[string]int{}
	bytes := 0
	for i := range changes {
		c := &changes[i]
		if bytes > maxResponseBytes && c.commit != changes[i-1].commit && c.commit.at <= durable {
			resp.At.Clock = changes[i-1].commit.at
			resp.More = true
			break
		}
		resp.Visited++
		if !c.concerns(rows) {
			continue
		}

		report := c.reportOn(rows)
		if at, known := places[report.Key]; known {
			earlier := &resp.Changes[at]
			report.Again = earlier.Again || (earlier.Touched && earlier.Change != report.Change)
			report.Touched = report.Touched || earlier.Touched
			report.BrokeLock = report.BrokeLock || earlier.BrokeLock
			resp.Changes[at] = report
		} else if report.Touched || report.LockedAt != 0 || c.Unlocked {
			places[report.Key] = len(resp.Changes)
			resp.Changes = append(resp.Changes, report)
			bytes += coord.HeadBytes + len(report.Key)
		}
	}
	return resp
}

// concerns reports whether the key of a change can have one of some rows.
func (c *Change) concerns(rows *coord.Rows) bool {
	key := c.Report.Key
	if !strings.HasPrefix(key, rows.Prefix) || (len(rows.Keys) == 0 && keyname.Database(key) != 0) {
		return false
	}
	return rows.Index != 0 || (rows.Bounds(key) && (len(rows.Keys) == 0 || coord.HasKey(rows.Keys, key)))
}

// reportOn returns what a change that concerns some rows has done to them.
func (c *Change) reportOn(rows *coord.Rows) coord.RowReport {
	report := c.Report
	report.HasRow = true
	at := slices.IndexFunc(c.Indexes, func(e Entries) bool { return e.index == rows.Index })
	if at < 0 {
		return report // The row is the name, or the index was being built, and its entry may lie anywhere.
	}
	entries := &c.Indexes[at]
	report.HasRow = hasEntry(rows, &entries.after, report.Key)
	report.Touched = report.Touched && (report.HasRow || hasEntry(rows, &entries.before, report.Key))
	return report
}

// hasEntry reports whether some rows include an entry of a key. A crowded key can belong anywhere.
func hasEntry(rows *coord.Rows, e *term.Entries, key string) bool {
	for _, element := range e.Elements {
		terms := e.Before + element + e.After
		for _, fixed := range rows.Fixed {
			if free, ok := strings.CutPrefix(terms, fixed); ok && rows.Bounds(coord.EntryName(free, key)) {
				return true
			}
		}
	}
	return e.Crowded
}
