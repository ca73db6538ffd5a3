package ring

import (
	"slices"
	"testing"
)

// Stored data depends on these tokens.
func TestPartitionTokenGolden(t *testing.T) {
	for _, test := range []struct {
		rule PartitionRule
		key  string
		want Token
	}{
		{ByKey, `order/{7}/1`, 0x2825b8b68a4df0e9},
		{ByTag, `order/{7}/1`, 0xb036b8b68a4df0e9},
		{ByTag, `{7}{8}`, 0xb0366db2b5f01278},
		{ByTag, `}{{7}}`, 0xd7708ceceb9c5db2},
		{ByTag, `plain`, 0x07358f87673bb571},
		{ByTag, `open{7`, 0x08e084046a10ed41},
		{ByTag, `search:{}:{"page":1}`, 0x352fea353e3bdd77},
		{ByTenant, `order/{7}/1`, 0xa63ab8b68a4df0e9},
		{ByTenant, `plain`, 0xa63a8f87673bb571},
	} {
		p := Partitioner{"t", test.rule}
		if got := p.Token(test.key); got != test.want {
			t.Errorf("%s by %v has the token %016x, want %016x", test.key, test.rule, got, test.want)
		}
		if n := testing.AllocsPerRun(10, func() { p.Token(test.key) }); n != 0 {
			t.Errorf("%s by %v: %v allocations", test.key, test.rule, n)
		}
		for end := range len(test.key) + 1 {
			span, ok := p.Span(test.key[:end])
			if !span.Contains(test.want) || ok == (span == Everything()) {
				t.Errorf("the prefix %q by %v has the span %v, %t", test.key[:end], test.rule, span, ok)
			}
		}
	}
}

func TestParsePartitionRule(t *testing.T) {
	for text, stored := range map[string]PartitionRule{"key": 0, "tag": 1, "tenant": 2} {
		if got, err := ParsePartitionRule(text); err != nil || got != stored || got.String() != text {
			t.Errorf("%s is %d, %v, want %d", text, got, err, stored)
		}
	}
	if _, err := ParsePartitionRule("Tag"); err == nil {
		t.Error("an unknown rule is accepted")
	}
}

func TestReplicaSetsAroundVirtualNodes(t *testing.T) {
	r := mustNew(t, named("a", 1), named("b", 1), named("c", 1))
	for _, vnode := range r.vnodes {
		at := vnode.token
		before := r.Replicas(nil, at, 2)
		after := r.Replicas(nil, at+1, 2)
		for span, want := range map[Span][][]uint32{
			{at - 9, at}: {before}, {at, at + 1}: {before, after}, {at + 1, at + 9}: {after},
		} {
			if got := r.ReplicaSets(span, 2); !slices.EqualFunc(got, want, slices.Equal) {
				t.Errorf("%v has the sets %v, want %v", span, got, want)
			}
			if got := r.ReplicaSets(span, 3); len(got) != 1 {
				t.Errorf("%v has the sets %v, which differ only in their order", span, got)
			}
		}
	}
}
