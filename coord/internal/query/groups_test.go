package query

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/moment"
)

func TestGroupsThatAreTooLargeAreNotBuilt(t *testing.T) {
	q := &query{QueryRequest: coord.QueryRequest{Count: true, Limit: 9, GroupBy: []string{"body", "tags[]"}}}
	q.plain = q.GroupBy
	q.budget = newBudget(coord.Free{})
	p := q.newPage(nil)
	p.reading = new(moment.Reading)
	candidates := []candidate{{key: "post/1"}}
	p.trust(&candidates[0], fmt.Appendf(nil, `{"body":%q,"tags":[1,2,3,4]}`, strings.Repeat("x", maxPageBytes/4)), true)

	err := p.take(t.Context(), stretch{candidates: candidates})
	if !errors.Is(err, coord.ErrInvalidRequest) || len(p.tally.groups) > 0 {
		t.Errorf("got %d groups, and %v", len(p.tally.groups), err)
	}
}

func TestASmallDocumentHasNoGroupsUntilThePageTakesIt(t *testing.T) {
	q := &query{QueryRequest: coord.QueryRequest{Count: true, GroupBy: []string{"tags[]"}}}
	q.plain = q.GroupBy
	q.budget = newBudget(coord.Free{})
	p := q.newPage(nil)
	p.reading = new(moment.Reading)

	c := candidate{key: "post/1"}
	p.trust(&c, []byte(`{"tags":[1,2,3]}`), true)
	if c.state != matching || c.share != nil {
		t.Errorf("the candidate has the state %d, and %d bytes of groups", c.state, c.share.bytes())
	}
}
