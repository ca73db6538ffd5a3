package backup

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func contentFor(h Held) *Content {
	v := h.Version
	if !v.Exists() {
		return new(Content)
	}
	stored := &Version{Key: "k", Head: headcodec.AppendHead(nil, &v.Head), Value: v.Value, Undecided: h.Undecided}
	return &Content{Version: stored, Decoded: v.Head, Live: v.Live(secondMoment)}
}

func TestChangeSinceARestoredVersion(t *testing.T) {
	var none Held
	old := Wrote(10, "old")
	failed := Wrote(20, "failed").AsUndecided()
	expiry := secondMoment.Add(time.Hour)
	for name, test := range map[string]struct {
		from, to, want Held
		complete       bool
	}{
		"created":             {to: old, want: old},
		"written again":       {from: old, to: Wrote(20, "old"), want: Wrote(20, "old")},
		"proposed again":      {from: old, to: old.ProposedAgain(30)},
		"not listed":          {from: old},
		"tombstone collected": {from: old, complete: true, want: Wrote(11, "")},
		"deleted before":      {from: Wrote(10, ""), complete: true},
		"aborted":             {from: failed, to: old.ProposedAgain(30), want: Wrote(21, "old")},
		"aborted creation":    {from: failed, to: none.ProposedAgain(30).Until(firstMoment), want: Wrote(21, "")},
		"aborted, expiring":   {from: failed, to: old.Until(expiry), want: Wrote(21, "old").Until(expiry)},
	} {
		got := (&changes{complete: test.complete}).between(contentFor(test.from), contentFor(test.to))
		if want := contentFor(test.want).Version; got.String() != want.String() {
			t.Errorf("%s: sent %v, want %v", name, got, want)
		}
		if got != nil {
			must.Succeed(t, checkVersions([]*Version{got}))
		}
	}
}

// storeNext adds a backup with empty tenants to a store. It is a minute backup unless previous is nil.
func storeNext(t *testing.T, store Store, previous *Manifest, tenants ...*Tenant) *Manifest {
	m := &Manifest{Time: firstMoment.Add(time.Second / 2), OneMoment: true, Base: &Base{Tenants: tenants}}
	if previous != nil {
		m.Time = previous.Time.Add(time.Minute)
	}
	m.Name = NewName(m.Time)
	m.Chain = m.Name
	c := &Contents{ID: m.Name}
	if previous != nil {
		m.Chain = previous.Chain
		m.Previous = previous.Name
		m.Base.Sparse = true
		c.Previous = &Previous{ID: previous.Name}
		c.Sparse = true
	}
	c.Moment = m.Time.UnixMilli()

	var steps []Step
	for _, tenant := range tenants {
		c.Tenants = append(c.Tenants, tenant.ID)
		steps = append(steps,
			func(w *Writer) error { return w.Tenant(tenant) },
			func(w *Writer) error { return w.Versions(new(Versions)) },
			func(w *Writer) error { return w.TenantEnd(false) })
	}
	storeFile(t, store, m, Written(t, c, append(steps, EndFile)))
	return m
}

func storeFile(t *testing.T, store Store, m *Manifest, file []byte) {
	must.Succeed(t, WriteData(t.Context(), store, m, func(w io.Writer) error {
		_, err := w.Write(file)
		return err
	}))
	must.Succeed(t, WriteManifest(t.Context(), store, m))
}

func TestRestoreSinceChecksTenantsThatMinuteBackupsOmit(t *testing.T) {
	store := EmptyStore(t)
	full := storeNext(t, store, nil, &Tenant{ID: "busy"}, &Tenant{ID: "idle"}, &Tenant{ID: "reused"})
	since := storeNext(t, store, full)
	changed := storeNext(t, store, since,
		&Tenant{ID: "busy"}, &Tenant{ID: "new", Whole: true}, &Tenant{ID: "reused", Keyspace: "2", Whole: true})
	storeNext(t, store, changed)

	for tenant, want := range map[string]string{
		"busy": "was not restored here", "idle": "was not restored here",
		"reused": "created again", "typo": "does not contain", "new": "",
	} {
		conn := &remote.Conn{CoordinatorServiceClient: new(slowImports), Endpoint: new(remote.Endpoint)}
		conn.Timeout = time.Minute
		opts := RestoreOptions{Tenant: tenant, Create: true, Since: since.DataObject()}
		_, err := Restore(t.Context(), conn, []string{store.Path("")}, opts, progress.Silent{})
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", tenant, err, want)
		}
	}
}
