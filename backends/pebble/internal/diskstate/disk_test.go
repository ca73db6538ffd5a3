package diskstate

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

func TestRaise(t *testing.T) {
	healthy := State{Generation: 5, Synced: 7, first: 100}
	lost := State{LostGeneration: 5, Synced: 7, resumed: 7, first: 100, missed: 200}
	for name, c := range map[string]struct {
		from, want        State
		expected, minimum uint64
		changed, older    bool
	}{
		"new disk": {want: State{Generation: 1}},
		"idle":     {from: healthy, expected: 5, want: healthy},
		"changed": {
			from: healthy, expected: 5, changed: true, want: State{Generation: 6, Synced: 7, first: 100},
		},
		"older copy":   {from: healthy, expected: 6, changed: true, want: healthy, older: true},
		"lost commits": {from: lost, want: lost, older: true},
		"accepted": {
			from: healthy, minimum: 9, want: State{Generation: 9, Synced: 100, resumed: 100, first: 100},
		},
		"accepted again": {from: healthy, minimum: 5, want: healthy},
		"accepted and lost": {
			from: lost, minimum: 6, want: State{Generation: 6, Synced: 200, resumed: 200, first: 100, missed: 200},
		},
	} {
		got, err := c.from.Raise(c.expected, c.minimum, c.changed)
		if got != c.want || errors.As(err, new(*coord.OlderDiskError)) != c.older {
			t.Errorf("%s: got %+v, error %v, want %+v", name, got, err, c.want)
		}
	}
}

func TestLoseAndClear(t *testing.T) {
	for name, c := range map[string]struct{ got, want State }{
		"lose":                 {State{Synced: 7}.Lose(5), State{LostGeneration: 5, Synced: 7}},
		"lose after a raise":   {State{Generation: 6}.Lose(5), State{LostGeneration: 6}},
		"lose for second time": {State{LostGeneration: 5}.Lose(0), State{LostGeneration: 5}},
		"clear": {
			State{UUID: "a", Generation: 1, LostGeneration: 5, Synced: 7}.Clear("b"), State{UUID: "b", Synced: 7},
		},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, c.got, c.want)
		}
	}
}

func TestLacks(t *testing.T) {
	s := State{resumed: 7, first: 100, Synced: 105}
	for position, want := range map[uint64]bool{
		0: false, 7: false, 8: true, 99: true, 100: false, 105: false, 106: true,
	} {
		if s.Lacks(position) != want {
			t.Errorf("position %d: want %t", position, want)
		}
	}
}

func TestStateSurvivesARestart(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	check(err)
	defer db.Close()
	d, err := Load(db, "node", "a", 1)
	check(err)
	stale := State{UUID: "b", Generation: 3, LostGeneration: 2}
	d.Suspend(9)
	d.Set(stale)
	if d.State().missed != 9 {
		t.Errorf("Set forgot a lost position: %+v", d.State())
	}
	b := layout.NewBatch(db)
	d.Write(b, d.State())
	position := d.Stage(b)
	check(b.Commit(nil))
	uuid, err := Identify(db, "node", nil)
	check(err)
	d, err = Load(db, "node", uuid, 2)
	check(err)
	if want := (State{"b", 3, 2, position, position, layout.FirstPosition(2), 0}); d.State() != want {
		t.Errorf("got %+v, want %+v", d.State(), want)
	}
}
