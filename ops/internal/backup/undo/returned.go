package undo

import (
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/merge"
)

// A key has returned if it has its earlier content, but not from this undo. That can be chance: a later transfer has
// refilled an account, or somebody has redeemed a voucher that the mistake had created. To undo the other half of the
// mistake would then lose or create money. So while other keys remain to be written, such a key is a conflict.

const returnedByChance = "; it has its earlier content again, perhaps by chance. If that is right, add -skip-conflicts"

// absentFrom returns when both contents have ended, in Unix nanoseconds, or 0 if one never does.
func absentFrom(a, b *merge.Content) int64 {
	end := int64(1)
	for _, c := range []*merge.Content{a, b} {
		switch {
		case !c.Live:
		case c.Decoded.Expires == 0:
			return 0
		default:
			end = max(end, c.Decoded.Expires)
		}
	}
	return end
}

// hasReturned reports whether a later write may have given a decided key its earlier content.
func (d *difference) hasReturned(now time.Time) bool {
	if d.Action != ActionNone {
		return false
	}
	if d.AbsentFrom == 0 || d.AbsentFrom > now.UnixNano() || d.LaterWriter != "" {
		return true
	}
	// Either the key has expired by itself, or somebody has deleted what the subject had created. The latter matters
	// only if the subject has changed other keys together with it.
	return d.Change.Keep && len(d.Transactions) > 0
}

// markReturned makes a conflict of a decided key that the check has found among the returned ones.
func (t *tenant) markReturned(d *difference) {
	if len(t.returned) > 0 && d.Action == ActionNone && t.returned[digestOf(d.Change.Key, "")] {
		d.Action = ActionConflict
		d.Reason += returnedByChance
	}
}
