package entry

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

// PatchStep validates a patch in a transaction, and returns the function that applies it, and keeps the key's expiry.
// The function responds with an error or with patch.Sums. It spends budget, which must be the transaction's.
func PatchStep(key, text string, format coord.TermFormat, budget *coord.Budget) (coord.UpdateFunc, error) {
	// Only the text is kept. A parsed patch can be 60 times as large, and no limit of the tenant would count that
	// memory while the transaction waits.
	_, malformed := patch.Parse(text, format)
	return func(found coord.State, _ time.Time) (coord.Mutation, any) {
		if err := budget.Spend(len(text)); err != nil {
			return coord.Mutation{}, err
		}
		p, err := patch.Parse(text, format)
		if err != nil {
			return coord.Mutation{}, err
		}
		return ApplyPatch(key, p, &found, budget)
	}, cmp.Or(check.Key(key, false), malformed)
}

// ApplyPatch does what the function of PatchStep does, with a patch that is parsed already.
func ApplyPatch(key string, p *patch.Patch, found *coord.State, budget *coord.Budget) (coord.Mutation, any) {
	// The error has no value. A receipt would keep a copy of it, and error messages end up in logs.
	refused := func(kind error, why string) (coord.Mutation, any) {
		current := &Current{Absent: !found.Exists, Omitted: found.Exists}
		return coord.Mutation{}, &rejectedError{kind, fmt.Sprintf("patch of %q: %s", key, why), current}
	}
	if found.Exists && found.Type != coord.TypeString {
		return refused(patch.ErrWrongType, "the value is a "+found.Type.String()+", want a JSON object")
	}

	changed, sums, err := patchedValue(p, found, budget)
	if refusal, ok := errors.AsType[*patch.Refusal](err); ok {
		return refused(refusalKind(refusal), refusal.Text)
	}
	if err != nil {
		return coord.Mutation{}, err
	}
	if changed == nil {
		return coord.Mutation{}, sums // The key keeps its version, and no watch wakes up.
	}
	return coord.Mutation{Kind: coord.MutationSet, Value: changed, Expires: found.Expires}, sums
}

func patchedValue(p *patch.Patch, found *coord.State, budget *coord.Budget) ([]byte, patch.Sums, error) {
	if !found.Exists {
		return p.Create(budget)
	}
	return p.Apply(found.Value, budget)
}

// refusalKind returns the error of a refused patch. All but coord.ErrNotComparable are among storedErrors.
func refusalKind(r *patch.Refusal) error {
	switch r.Kind {
	case patch.ErrUnmet:
		return errConditionNotMet
	case patch.ErrOutsized:
		return errOutOfBounds
	case coord.ErrNotComparable:
		return r.Kind
	}
	return patch.ErrWrongType
}
