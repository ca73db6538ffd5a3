package undo

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// Times matter only for a line without a version, and for which lines are worth keeping.
const (
	// clockSlack is how far a version's timestamp may be ahead of the time of its line.
	clockSlack = time.Second
	// writeSlack is how far it may be behind, because a line is written when the request ends.
	writeSlack = time.Minute
	// putAge is how much older than its arrival a put can be, which has the time at which the client's call began.
	putAge = 2 * time.Second
)

// author is the holder of a token.
type author struct {
	Subject string `json:"subject"`
	Issuer  string `json:"issuer"`
}

func (a *author) String() string {
	if a.Issuer == "" {
		return human.Quote(a.Subject)
	}
	return human.Quote(a.Subject) + " of " + human.Quote(a.Issuer)
}

// write is what the log and the backups know of one write to a key.
type write struct {
	version   coord.ChangeID // version is zero if the line has none.
	at        int64          // at is the time of the line, in Unix nanoseconds.
	author    *author
	bad       bool // bad is set for the subject's writes in the period.
	duplicate bool

	transaction transactionID

	// backup numbers the first backup in between that holds the version, from 1. It is 0 if none does.
	backup int32
	// content is the position of the version in subjectLog.contents, if a backup holds it and the write is not bad.
	content int64
}

func (w *write) String() string {
	return fmt.Sprintf("%s at %s", w.author, archive.FormatMoment(time.Unix(0, w.at)))
}

// precedes reports whether a version is known to be older than another. An id has only a hash of its writer, so two
// writers with the same timestamp have no known order.
func precedes(a, b coord.ChangeID) bool {
	if a.Timestamp != b.Timestamp {
		return a.Timestamp < b.Timestamp
	}
	return a.Writer == b.Writer && a.Part < b.Part
}

func compareVersions(a, b coord.ChangeID) int {
	return cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), cmp.Compare(a.Writer, b.Writer), cmp.Compare(a.Part, b.Part))
}

// strangers has versions of a key that backups hold, and that no line names. One of them may be the version of the
// first backup, which needs no line. So the first two are enough to know the earliest other one.
type strangers [2]coord.ChangeID

func (s *strangers) add(version coord.ChangeID) {
	if s[0] == (coord.ChangeID{}) {
		s[0] = version
	} else if version != s[0] && s[1] == (coord.ChangeID{}) {
		s[1] = version
	}
}

// besides reports whether there is another version than the given one.
func (s *strangers) besides(version coord.ChangeID) bool {
	return slices.ContainsFunc(s[:], func(v coord.ChangeID) bool { return v != version && v != coord.ChangeID{} })
}

// follow reports whether all versions except base are newer than the given one.
func (s *strangers) follow(version, base coord.ChangeID) bool {
	return !slices.ContainsFunc(s[:], func(v coord.ChangeID) bool {
		return v != base && v != coord.ChangeID{} && !precedes(version, v)
	})
}

// history has the writes around the period to a key that the subject wrote in the period.
type history struct {
	writes      []write // writes has the lines with a version. The method sort orders them.
	versionless []write
	strangers   strangers
	afterwards  *write // afterwards is a write from long after the second backup, or nil.
}

// sort orders the writes by version, and removes the lines that only repeat a write.
func (h *history) sort() {
	// A duplicate has the version of the first request, whose author may be another one. So it must come last.
	rank := func(w write) int {
		if w.duplicate {
			return 1
		}
		return 0
	}
	slices.SortFunc(h.writes, func(a, b write) int {
		return cmp.Or(compareVersions(a.version, b.version), cmp.Compare(rank(a), rank(b)))
	})

	kept := h.writes[:0]
	for _, w := range h.writes {
		last := len(kept) - 1
		repeats := last >= 0 && kept[last].version == w.version && (w.duplicate || w.author == kept[last].author)
		if !repeats {
			kept = append(kept, w)
		}
	}
	h.writes = kept
}

// find returns the write of a version, or nil.
func (h *history) find(version coord.ChangeID) *write {
	i, found := slices.BinarySearchFunc(h.writes, version, func(w write, v coord.ChangeID) int {
		return compareVersions(w.version, v)
	})
	if !found {
		return nil
	}
	return &h.writes[i]
}

// hasStranger reports whether a backup after the first holds a decided version that no line can explain.
func (h *history) hasStranger(from, to *merge.Content) bool {
	return len(h.versionless) == 0 && !to.GetUndecided() && h.strangers.besides(from.Decoded.Change())
}

// verdict says what to do with a key. The zero verdict returns the key to its version in the first backup.
type verdict struct {
	untouched bool   // untouched is set if no write of the subject has changed the key between the two backups.
	conflict  string // conflict says why the key must stay as it is.
	target    *write // target is the write that the key returns to, if a backup in between holds it.
	// unexplained is set if a backup holds a version that no line names. That is a conflict, unless the key has
	// returned to the target already, as after an earlier undo.
	unexplained bool
	// proven is set if the target is known to be the last good version before the subject's first write. A conflict
	// then concerns only later writes, and does not count if they have left the key with the target's content.
	proven bool
	// overwriter is a good write after the subject's first one, or nil.
	overwriter *write
	// endsBad is set if the key's last write is the subject's, so that it has replaced that of any overwriter.
	endsBad bool
	// transactions has those of the subject's writes to the key.
	transactions []transactionID

	earlier, later int64 // These count the bad writes that turn out to be before the first backup or after the second.
}

// judge finds the key's last version before the subject's first write. It gets the key as the first and the second
// backup hold it, and their moments.
func (h *history) judge(from, to *merge.Content, fromMoment, toMoment time.Time) (v verdict) {
	base := from.Decoded.Change()
	last := to.Decoded.Change()
	if h.find(last) == nil {
		h.strangers.add(last)
	}

	var since []*write // since has the writes after the first backup's version.
	for i := range h.writes {
		w := &h.writes[i]
		// A write that was delayed can follow a higher version. Only a later backup shows that.
		held := w.backup > 0 || w.version == last
		if w.version != base && (held || !precedes(w.version, base)) {
			since = append(since, w)
		} else if w.bad {
			v.earlier++
		}
	}

	tooLate := func(w *write) bool {
		if last == (coord.ChangeID{}) { // The key was never written, or its tombstone was collected.
			return w.version.Timestamp > toMoment.UnixNano()
		}
		return precedes(last, w.version)
	}
	for _, w := range since {
		if w.bad && tooLate(w) {
			v.later++
		}
	}

	v.transactions = h.badTransactions(since)
	first := slices.IndexFunc(since, func(w *write) bool { return w.bad })
	if first < 0 || tooLate(since[first]) {
		v.conflict = h.doubtWithoutBadVersion(from, to)
		v.untouched = v.conflict == ""
		return v
	}

	if first > 0 {
		v.target = since[first-1]
	}
	v.unexplained = h.strangers.besides(base)
	bad := since[first]
	v.overwriter = overwriter(since, bad)
	v.endsBad = since[len(since)-1].bad
	aboutTarget := doubtAboutTarget(since[:first])
	if v.target == nil && from.GetUndecided() && h.find(base) == nil {
		aboutTarget = failedRequest
	}
	aboutVersionless := doubtAboutVersionless(h.versionless, v.target, fromMoment)
	v.conflict = cmp.Or(overwritten(v.overwriter, bad), aboutTarget, aboutVersionless)

	// A good write that may precede the bad one may be the last good write itself.
	unordered := slices.ContainsFunc(since, func(w *write) bool {
		return !w.bad && !precedes(w.version, bad.version) && !precedes(bad.version, w.version)
	})
	early, late := h.splitVersionless(bad)
	v.proven = aboutTarget == "" && !unordered && h.strangers.follow(bad.version, base) &&
		doubtAboutVersionless(early, v.target, fromMoment) == ""
	v.overwriter = cmp.Or(v.overwriter, late)
	return v
}

// badTransactions returns the transactions of the bad writes among since, and of those without a version.
func (h *history) badTransactions(since []*write) (ids []transactionID) {
	add := func(w *write) {
		if w.bad && w.transaction != noTransaction {
			ids = append(ids, w.transaction)
		}
	}
	for _, w := range since {
		add(w)
	}
	for i := range h.versionless {
		add(&h.versionless[i])
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// splitVersionless returns the writes without a version that may precede a bad write, and a good one among the others
// or nil.
func (h *history) splitVersionless(bad *write) (early []write, late *write) {
	for i, w := range h.versionless {
		if w.at-int64(writeSlack) <= bad.version.Timestamp {
			early = append(early, w)
		} else if late == nil && !w.bad {
			late = &h.versionless[i]
		}
	}
	return early, late
}

// doubtWithoutBadVersion says why the subject may have changed a key although no line names such a version, or "".
func (h *history) doubtWithoutBadVersion(from, to *merge.Content) string {
	if from.Decoded.Change() == to.Decoded.Change() {
		return ""
	}
	// A transaction that holds its locks during a backup gives the key another version than the one in the backup.
	if to.GetUndecided() && h.find(to.Decoded.Change()) == nil {
		return inFlight
	}
	if i := slices.IndexFunc(h.versionless, func(w write) bool { return w.bad }); i >= 0 {
		return fmt.Sprintf(unknownVersion, &h.versionless[i])
	}
	return ""
}

// overwriter returns the first good write that does not precede a bad one, or nil.
func overwriter(writes []*write, bad *write) *write {
	for _, w := range writes {
		if !w.bad && !precedes(w.version, bad.version) {
			return w
		}
	}
	return nil
}

// overwritten describes the conflict of a good write with an earlier bad one. It returns "" if good is nil.
func overwritten(good, bad *write) string {
	switch {
	case good == nil:
		return ""
	case good.author == bad.author:
		return fmt.Sprintf(writtenAfterPeriod, good)
	}
	return fmt.Sprintf(writtenByOther, good, bad.author)
}

// doubtAboutTarget says why the key cannot return to the last of the good writes, or "".
func doubtAboutTarget(good []*write) string {
	if len(good) == 0 {
		return ""
	}
	target := good[len(good)-1]
	if target.backup == 0 {
		return fmt.Sprintf(notBackedUp, target)
	}
	for _, w := range good[:len(good)-1] {
		if w.version != target.version && (w.backup > target.backup || !precedes(w.version, target.version)) {
			return fmt.Sprintf(unknownOrder, w, target)
		}
	}
	return ""
}

// doubtAboutVersionless names a write without a version that could change the verdict, or returns "". A nil target
// stands for the version of the first backup.
func doubtAboutVersionless(versionless []write, target *write, fromMoment time.Time) string {
	written := fromMoment
	if target != nil {
		written = time.Unix(0, target.version.Timestamp)
	}
	for i := range versionless {
		w := &versionless[i]
		at := time.Unix(0, w.at)
		// A good write must be older than the target, and a bad one newer.
		harmless := at.Add(clockSlack).Before(written)
		if w.bad {
			harmless = target == nil || at.Add(-writeSlack).After(written)
		}
		if !harmless {
			return fmt.Sprintf(unknownVersion, w)
		}
	}
	return ""
}

// laterWrite returns a write that is newer than a version, or nil if the log has none.
func (h *history) laterWrite(version coord.ChangeID) *write {
	if n := len(h.writes); n > 0 && version != (coord.ChangeID{}) && precedes(version, h.writes[n-1].version) {
		return &h.writes[n-1]
	}
	return h.afterwards
}
