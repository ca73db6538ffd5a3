package backup

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func (h held) content() *content {
	v := h.Version
	if !v.Exists() {
		return new(content)
	}
	stored := &Version{Key: "k", Head: headcodec.AppendHead(nil, &v.Head), Value: v.Value, Undecided: h.Undecided}
	return &content{stored, v.Head, v.Live(secondMoment)}
}

func TestChangeSinceARestoredVersion(t *testing.T) {
	var none held
	old := wrote(10, "old")
	failed := wrote(20, "failed").undecided()
	expiry := secondMoment.Add(time.Hour)
	for name, test := range map[string]struct {
		from, to, want held
		complete       bool
	}{
		"created":             {to: old, want: old},
		"written again":       {from: old, to: wrote(20, "old"), want: wrote(20, "old")},
		"proposed again":      {from: old, to: old.proposedAgain(30)},
		"not listed":          {from: old},
		"tombstone collected": {from: old, complete: true, want: wrote(11, "")},
		"deleted before":      {from: wrote(10, ""), complete: true},
		"aborted":             {from: failed, to: old.proposedAgain(30), want: wrote(21, "old")},
		"aborted creation":    {from: failed, to: none.proposedAgain(30).until(firstMoment), want: wrote(21, "")},
		"aborted, expiring":   {from: failed, to: old.until(expiry), want: wrote(21, "old").until(expiry)},
	} {
		got := (&changes{complete: test.complete}).between(test.from.content(), test.to.content())
		if want := test.want.content().Version; got.String() != want.String() {
			t.Errorf("%s: sent %v, want %v", name, got, want)
		}
		if got != nil {
			must.Succeed(t, checkVersions([]*Version{got}))
		}
	}
}
