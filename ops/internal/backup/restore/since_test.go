package restore

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The restored backup and the later one are of these times.
var (
	firstMoment  = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	secondMoment = firstMoment.Add(time.Hour)
)

func contentFor(h backuptest.Held) *merge.Content {
	v := h.Version
	if !v.Exists() {
		return new(merge.Content)
	}
	stored := &format.Version{
		Key: "k", Head: headcodec.AppendHead(nil, &v.Head), Value: v.Value, Undecided: h.Undecided,
	}
	return &merge.Content{Version: stored, Decoded: v.Head, Live: v.Live(secondMoment)}
}

func TestChangeSinceARestoredVersion(t *testing.T) {
	var none backuptest.Held
	wrote := backuptest.Wrote
	old := wrote(10, "old")
	failed := wrote(20, "failed").AsUndecided()
	expiry := secondMoment.Add(time.Hour)
	for name, test := range map[string]struct {
		from, to, want backuptest.Held
		complete       bool
	}{
		"created":             {to: old, want: old},
		"written again":       {from: old, to: wrote(20, "old"), want: wrote(20, "old")},
		"proposed again":      {from: old, to: old.ProposedAgain(30)},
		"not listed":          {from: old},
		"tombstone collected": {from: old, complete: true, want: wrote(11, "")},
		"deleted before":      {from: wrote(10, ""), complete: true},
		"aborted":             {from: failed, to: old.ProposedAgain(30), want: wrote(21, "old")},
		"aborted creation":    {from: failed, to: none.ProposedAgain(30).Until(firstMoment), want: wrote(21, "")},
		"aborted, expiring":   {from: failed, to: old.Until(expiry), want: wrote(21, "old").Until(expiry)},
	} {
		got := (&changes{complete: test.complete}).between(contentFor(test.from), contentFor(test.to))
		if want := contentFor(test.want).Version; got.String() != want.String() {
			t.Errorf("%s: sent %v, want %v", name, got, want)
		}
		if got != nil {
			must.Succeed(t, checkVersions([]*format.Version{got}))
		}
	}
}

// storeNext adds a backup with empty tenants to a store. It is a minute backup unless previous is nil.
func storeNext(
	t *testing.T, store objectstore.Store, previous *archive.Manifest, tenants ...*format.Tenant,
) *archive.Manifest {
	m := &archive.Manifest{Time: firstMoment.Add(time.Second / 2), OneMoment: true}
	m.Base = &archive.Base{Tenants: tenants}
	if previous != nil {
		m.Time = previous.Time.Add(time.Minute)
	}
	m.Name = archive.NewName(m.Time)
	m.Chain = m.Name
	c := &format.Contents{ID: m.Name}
	if previous != nil {
		m.Chain = previous.Chain
		m.Previous = previous.Name
		m.Base.Sparse = true
		c.Previous = &format.Previous{ID: previous.Name}
		c.Sparse = true
	}
	c.Moment = m.Time.UnixMilli()

	var steps []backuptest.Step
	for _, tenant := range tenants {
		c.Tenants = append(c.Tenants, tenant.ID)
		steps = append(steps,
			func(w *format.Writer) error { return w.Tenant(tenant) },
			func(w *format.Writer) error { return w.Versions(new(format.Versions)) },
			func(w *format.Writer) error { return w.TenantEnd(false) })
	}
	storeFile(t, store, m, backuptest.Written(t, c, append(steps, backuptest.EndFile)))
	return m
}

func storeFile(t *testing.T, store objectstore.Store, m *archive.Manifest, file []byte) {
	must.Succeed(t, archive.WriteData(t.Context(), store, m, nil, func(w io.Writer) error {
		_, err := w.Write(file)
		return err
	}))
	must.Succeed(t, archive.WriteManifest(t.Context(), store, m))
}

func TestRestoreSinceChecksTenantsThatMinuteBackupsOmit(t *testing.T) {
	store := backuptest.EmptyStore(t)
	full := storeNext(t, store, nil,
		&format.Tenant{ID: "busy"}, &format.Tenant{ID: "idle"}, &format.Tenant{ID: "reused"})
	since := storeNext(t, store, full)
	changed := storeNext(t, store, since,
		&format.Tenant{ID: "busy"}, &format.Tenant{ID: "new", Whole: true},
		&format.Tenant{ID: "reused", Keyspace: "2", Whole: true})
	storeNext(t, store, changed)

	for tenant, want := range map[string]string{
		"busy": "was not restored here", "idle": "was not restored here",
		"reused": "created again", "typo": "does not contain", "new": "",
	} {
		conn := &remote.Conn{CoordinatorServiceClient: new(slowImports), Endpoint: new(remote.Endpoint)}
		conn.Timeout = time.Minute
		opts := Options{Tenant: tenant, Since: since.DataObject()}
		_, err := Run(t.Context(), conn, []string{store.Path("")}, opts, progress.Silent{})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", tenant, err, want)
		}
	}
}
