package txnjson

import (
	"strings"
	"testing"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

func TestStepsBeforeTheFirstShortFormCountOnce(t *testing.T) {
	request := new(pb.TransactRequest)
	err := Unmarshal([]byte(`{"then": [{"kind": "KIND_INCREMENT"}, {"kind": "read"}]}`), request)
	if err != nil || len(request.Then) != 2 {
		t.Errorf("got %v, %v", request, err)
	}
}

func TestOnlyTextsBeyondAnyTransactionAreTooLong(t *testing.T) {
	if _, err := Expand([]byte(strings.Repeat("[]", 3*steps.MaxElements*40/2))); err != nil {
		t.Error(err)
	}
	if _, err := Expand([]byte(strings.Repeat("[]", maxTokens))); err == nil {
		t.Error("the number of tokens has no bound")
	}
}

func TestPatchOfAnotherTypeShowsARightForm(t *testing.T) {
	const step = `{"kind": "patch", "key": "k", "patch": [{"op": "add", "path": "/a", "value": 1}]}`
	err := Unmarshal([]byte(`{"then": [`+step+`]}`), new(pb.TransactRequest))
	if err == nil || !strings.Contains(err.Error(), `"patch" must be an object such as {"add"`) {
		t.Errorf("got %v", err)
	}
}
