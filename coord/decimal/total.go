package decimal

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/apd/v3"
)

// Total is the sum of any number of operands. The zero value has none.
//
// It keeps one partial sum for each exponent. So an addition costs as much as its operand is long, whereas adding
// 1e-999 to 1e999 would take two thousand digits.
type Total struct {
	parts []partial // parts is sorted by exponent.
}

type partial struct {
	exponent    int32
	coefficient apd.BigInt // coefficient has a sign.
}

// partialBytes is about the size of a partial sum, in memory and as text.
const partialBytes = 48

// Reset removes all operands.
func (t *Total) Reset() { t.parts = t.parts[:0] }

// Add adds an operand.
func (t *Total) Add(n *Number) {
	sum := t.partialOf(n.value.Exponent)
	if n.value.Negative {
		sum.Sub(sum, &n.value.Coeff)
	} else {
		sum.Add(sum, &n.value.Coeff)
	}
}

// Merge adds the operands of another Total, and returns by how much Bytes has grown.
func (t *Total) Merge(other *Total) (grown int) {
	before := t.Bytes()
	for i := range other.parts {
		sum := t.partialOf(other.parts[i].exponent)
		sum.Add(sum, &other.parts[i].coefficient)
	}
	return t.Bytes() - before
}

func (t *Total) partialOf(exponent int32) *apd.BigInt {
	at, found := slices.BinarySearchFunc(t.parts, exponent, func(p partial, exponent int32) int {
		return cmp.Compare(p.exponent, exponent)
	})
	if !found {
		t.parts = slices.Insert(t.parts, at, partial{exponent: exponent})
	}
	return &t.parts[at].coefficient
}

// Bytes estimates the memory of the Total, and the length of its Text.
func (t *Total) Bytes() int { return partialBytes * len(t.parts) }

// Text returns the partial sums, for AddText.
func (t *Total) Text() string {
	var text []byte
	for i := range t.parts {
		text = t.parts[i].coefficient.Append(text, 10)
		text = fmt.Appendf(text, "e%d ", t.parts[i].exponent)
	}
	return string(text)
}

// AddText adds the Text of another Total.
func (t *Total) AddText(text string) error {
	var n Number
	for part := range strings.FieldsSeq(text) {
		if _, _, err := n.value.SetString(part); err != nil {
			return fmt.Errorf("read a partial sum: %w", err)
		}
		t.Add(&n)
	}
	return nil
}

// String returns the sum as a JSON number without an exponent.
func (t *Total) String() string {
	var sum Sum
	for i := range t.parts {
		sum.Add(&Number{*apd.NewWithBigInt(&t.parts[i].coefficient, t.parts[i].exponent)})
	}
	return sum.String()
}
