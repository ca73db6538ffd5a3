package archive

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
)

// A manifest that names many tenants begins with a summary, which is the same manifest without the tenants. A listing
// reads only the summary. Otherwise, finding a backup could cost far more than restoring a small tenant from it.
const (
	summaryBytes   = 8 << 10 // summaryBytes is how much of a large manifest a listing reads first.
	summaryTenants = 64      // A manifest with more than summaryTenants tenants has a summary.
)

// summaryOf returns the summary of a manifest, or nil if the manifest needs none.
func summaryOf(m *Manifest) (*storedManifest, error) {
	// The outline of a sparse backup needs the tenants. A backup without an index keeps the earlier release's form.
	if m.Base == nil || m.Base.Sparse || m.Base.IndexSHA256 == "" || len(m.Base.Tenants) <= summaryTenants {
		return nil, nil
	}
	short := *m
	short.Base = new(*m.Base)
	short.Base.Tenants = nil
	return encodeManifest(&short)
}

// readSummary is like ReadManifest for an object of size bytes, but the result may lack Base.Tenants.
func readSummary(ctx context.Context, store objectstore.Store, name string, size int64) (*Manifest, error) {
	if size <= summaryBytes || LabelOf(name).Level == Minute {
		return ReadManifest(ctx, store, name)
	}
	r, err := store.GetRange(ctx, name+ManifestSuffix, 0, summaryBytes)
	if errors.Is(err, objectstore.ErrNoRanges) {
		return ReadManifest(ctx, store, name)
	} else if err != nil {
		return nil, err
	}
	defer r.Close()
	if m, err := decodeManifest(findSummary(r)); err == nil && m.Name == name {
		return m, nil
	}
	// The summary is absent, very long or damaged. The whole manifest decides.
	return ReadManifest(ctx, store, name)
}

// findSummary returns the summary at the beginning of a stored manifest, or nil.
func findSummary(beginning io.Reader) json.RawMessage {
	d := json.NewDecoder(beginning)
	if _, err := d.Token(); err != nil {
		return nil
	}
	for d.More() {
		field, err := d.Token()
		var value json.RawMessage
		if err != nil || d.Decode(&value) != nil {
			return nil
		}
		if field == "summary" {
			return value
		}
	}
	return nil
}
