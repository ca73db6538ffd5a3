package portion

import "github.com/pairdb/coordinator/coord"

// matches reports whether the candidate number i still meets the conditions. It fails with errTaken if the key has
// moved in the request's order, because another key may be ahead of it now.
//
// Even the version that the query has found is tested: an index has judged it by its terms, which show no misfit.
func (x *execution) matches(i int, found *coord.State) (bool, error) {
	c := x.change
	d := &x.document
	if !found.Exists || found.Type != coord.TypeString || !d.Read(found.Value, c.fields) {
		return false, nil
	}

	verdict := c.where.Judge(d)
	if verdict.Unmet == nil && verdict.Misfit == nil {
		verdict.Misfit = d.MisfitIn(c.order)
	}
	switch {
	case d.Err() != nil:
		return false, d.Err()
	case verdict.Misfit != nil:
		return false, verdict.Misfit.In(x.Writes[i])
	case verdict.Unmet != nil:
		return false, nil
	case !c.isOrdered() || found.Change == x.found.Metadata[i].Change:
		return true, nil
	}

	place := d.Join(c.order)
	listed := x.found.Values[i].Value
	_ = x.Budget.SpendAgain(len(listed)) // A failure of the budget ends the run later.
	d.Read(listed, c.fields)
	if d.Join(c.order) != place {
		return false, errTaken
	}
	return true, nil
}
