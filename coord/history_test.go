package coord

import "testing"

func TestFate(t *testing.T) {
	writer := func(id string) Writer { return Writer{ID: id, Incarnation: 1} }
	ballot := func(at int64) Ballot { return Ballot{at, writer("a")} }
	plain := func(at int64) *Head { return &Head{Timestamp: at, Writer: writer("a")} }
	change := func(h *Head, at int64) *Head {
		return &Head{Timestamp: at, Writer: writer("a"), History: h.Changed(ballot(at), 0)}
	}
	again := func(h *Head, at int64) *Head {
		return &Head{Timestamp: at, Writer: writer("b"), History: h.Repeated()}
	}
	changes := func(h *Head, n int) *Head {
		for range n {
			h = change(h, h.Timestamp+10)
		}
		return h
	}
	absent := new(Head)
	for name, c := range map[string]struct {
		found, attempt *Head
		want           Fate
	}{
		"the attempt itself": {change(plain(10), 20), change(plain(10), 20), FateApplied},
		"proposed again by another": {
			again(change(plain(10), 20), 30), change(plain(10), 20), FateApplied,
		},
		"followed by another change": {
			change(change(plain(10), 20), 30), change(plain(10), 20), FateApplied,
		},
		"followed by 7 changes": {
			changes(change(plain(10), 20), 7), change(plain(10), 20), FateApplied,
		},
		"followed by 8 changes": {
			changes(change(plain(10), 20), 8), change(plain(10), 20), FateUnknown,
		},
		"the version before it":                 {plain(10), change(plain(10), 20), FateLost},
		"the version before it, proposed again": {again(plain(10), 30), change(plain(10), 20), FateLost},
		"another change of that version":        {change(plain(10), 30), change(plain(10), 20), FateLost},
		"7 other changes of that version":       {changes(plain(10), 7), change(plain(10), 15), FateLost},
		"8 other changes of that version":       {changes(plain(10), 8), change(plain(10), 15), FateUnknown},
		"other changes of a changed version": {
			changes(change(plain(10), 20), 7), change(change(plain(10), 20), 25), FateLost,
		},
		"too many changes of a changed version": {
			changes(change(plain(10), 20), 8), change(change(plain(10), 20), 25), FateUnknown,
		},
		"a plain write by others":                {plain(30), change(plain(10), 20), FateUnknown},
		"still absent":                           {absent, change(absent, 20), FateLost},
		"created by another":                     {change(absent, 30), change(absent, 20), FateLost},
		"absent after it was changed":            {absent, change(change(absent, 10), 20), FateUnknown},
		"a plain write":                          {plain(10), plain(10), FateApplied},
		"a plain write that was changed":         {change(plain(10), 20), plain(10), FateApplied},
		"a plain write before a later one":       {plain(20), plain(10), FateApplied},
		"a plain write after an earlier one":     {plain(5), plain(10), FateLost},
		"a plain write that a change has passed": {change(plain(5), 20), plain(10), FateLost},
	} {
		if got := c.found.Fate(c.attempt); got != c.want {
			t.Errorf("%s: fate %d, want %d", name, got, c.want)
		}
	}
}

func TestChangeID(t *testing.T) {
	written := &Head{Timestamp: 1798000000123456789, Writer: Writer{"coordinator-1", 7}}
	first := &Head{Timestamp: written.Timestamp + 5, Writer: Writer{"coordinator-2", 1}}
	first.History = written.Changed(first.Ballot(), 3)
	moved := &Head{Timestamp: written.Timestamp + 9, Writer: Writer{"coordinator-3", 1}, History: first.Repeated()}
	repeated := &Head{Timestamp: written.Timestamp + 9, Writer: Writer{"coordinator-3", 1}, History: written.Repeated()}
	if first.Change() != moved.Change() || written.Change() != repeated.Change() || written.Change() == first.Change() {
		t.Errorf("changes %v, %v, %v and %v", written.Change(), first.Change(), moved.Change(), repeated.Change())
	}
	if c := new(Head).Change(); c != (ChangeID{}) || c.String() != "" {
		t.Errorf("an absent key has the version %q", c)
	}
	for _, h := range []*Head{written, first} {
		s := h.Change().String()
		got, err := ParseChangeID(s)
		if err != nil || got != h.Change() || len(s) > 64 {
			t.Errorf("%q is %v, error %v, want %v", s, got, err, h.Change())
		}
	}
	for _, s := range []string{"", "x", "1-2-3-4", "-1-2", "1-2-0", "A-b", "1-zzzzzzzz", "+1-2", "01-2", "1--2"} {
		if c, err := ParseChangeID(s); err == nil {
			t.Errorf("%q is accepted as %v", s, c)
		}
	}
}
