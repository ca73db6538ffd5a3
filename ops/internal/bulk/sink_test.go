package bulk

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// found is a sink that keeps everything.
type found struct {
	entries  map[string]Entry // by tenant or database, and key
	damaged  map[string]error
	skipped  map[string]int64
	fail     error // of Add
	warnings []string
	partial  bool   // accept an incomplete source
	added    func() // called by Add, unless it is nil
}

func newFound() *found {
	return &found{entries: map[string]Entry{}, damaged: map[string]error{}, skipped: map[string]int64{}}
}

func (f *found) Add(e Entry) error {
	place := e.Tenant
	if e.DB != 0 {
		place = fmt.Sprint(e.DB)
	}
	f.entries[place+":"+e.Key] = e
	if f.added != nil {
		f.added()
	}
	return f.fail
}

func (f *found) Warn(text string) {
	if !slices.Contains(f.warnings, text) {
		f.warnings = append(f.warnings, text)
	}
}

func (f *found) Incomplete(reason error) error {
	if f.partial {
		f.Warn(reason.Error())
		return nil
	}
	return reason
}

func (f *found) Damaged(where string, err error)        { f.damaged[where] = err }
func (f *found) Skipped(kind string, _ string, n int64) { f.skipped[kind] += n }

// content returns a string as it is, and a collection as JSON. It sorts hashes and sets.
func content(e Entry) string {
	if e.Type == coord.TypeString {
		return string(e.Value)
	}
	members, _ := collection.Decode(e.Type, e.Value)
	if e.Type == coord.TypeHash || e.Type == coord.TypeSet {
		slices.SortFunc(members, collection.Compare)
	}
	text, err := collection.ToJSON(e.Type, collection.Encode(e.Type, members))
	if err != nil {
		return err.Error()
	}
	return e.Type.String() + " " + string(text)
}

// expect checks values, expiries as "value @milliseconds", and what was skipped.
func (f *found) expect(t *testing.T, entries map[string]string, skipped map[string]int64) {
	t.Helper()
	got := map[string]string{}
	for key, e := range f.entries {
		got[key] = content(e)
		if e.Expires != 0 {
			got[key] += fmt.Sprint(" @", e.Expires)
		}
	}
	if !maps.Equal(got, entries) {
		t.Errorf("entries %.200q\nwant %.200q", got, entries)
	}
	if !maps.Equal(f.skipped, skipped) {
		t.Errorf("skipped %v, want %v", f.skipped, skipped)
	}
}
