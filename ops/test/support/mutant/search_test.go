package mutant

import (
	"errors"
	"slices"
	"testing"
)

// failures says with which message each seed fails. All other seeds pass.
type failures map[uint64]string

func TestABugIsFoundOnlyIfItsControlPasses(t *testing.T) {
	for name, tc := range map[string]struct {
		with, without failures
		symptom       string
		seed          uint64
		err           error
	}{
		"only the bug fails":       {with: failures{1: "lost", 2: "lost"}, seed: 1},
		"no seed fails":            {with: failures{4: "lost"}, err: errNotFound},
		"the control fails":        {with: failures{1: "lost"}, without: failures{1: "lost"}, err: errControl},
		"a later control passes":   {with: failures{1: "a", 2: "a"}, without: failures{1: "a"}, err: errControl},
		"a failure has no symptom": {with: failures{1: "slow", 2: "lost"}, symptom: "lost", seed: 2},
		"the control fails in another way": {
			with: failures{1: "lost"}, without: failures{1: "slow"}, symptom: "lost", err: errControl,
		},
	} {
		t.Run(name, func(t *testing.T) {
			byBug := map[Bug]failures{EarlyAck: tc.with, None: tc.without}
			test := Test{Symptom: tc.symptom, Run: func(_ *testing.T, seed uint64) error {
				if message, fails := byBug[Planted][seed]; fails {
					return errors.New(message)
				}
				return nil
			}}
			seed, err := test.Find(t, Seeds(3), EarlyAck)
			if seed != tc.seed || !errors.Is(err, tc.err) {
				t.Errorf("got seed %d and error %v, want %d and %v", seed, err, tc.seed, tc.err)
			}
			if Planted != None {
				t.Errorf("%q stays planted", Planted)
			}
		})
	}
}

func TestBugsShareTheControlOfASeed(t *testing.T) {
	foundBy := map[Bug]uint64{EarlyAck: 2, BlindApply: 1, HintAcks: 2}
	var controls []uint64
	test := Test{Run: func(_ *testing.T, seed uint64) error {
		switch {
		case Planted == None:
			controls = append(controls, seed)
		case foundBy[Planted] == seed:
			return errors.New("lost")
		}
		return nil
	}}
	test.MustFind(t, Seeds(3), EarlyAck, BlindApply, HintAcks)
	if want := []uint64{2, 1}; !slices.Equal(controls, want) {
		t.Errorf("the controls ran with the seeds %v, want %v", controls, want)
	}
}
