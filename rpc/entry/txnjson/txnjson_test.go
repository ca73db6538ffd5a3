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

// checkBounds returns the error of RejectUnsetBounds for a valid transaction.
func checkBounds(t *testing.T, text string) error {
	request := new(pb.TransactRequest)
	if err := Unmarshal([]byte(text), request); err != nil {
		t.Fatal(err)
	}
	return RejectUnsetBounds([]byte(text), request)
}

func TestDeletionRefusesABoundThatWouldCountAsLeftOut(t *testing.T) {
	for bounds, want := range map[string]string{
		`{"prefix": "a/", "limit": 0}`:     "limit is 0",
		`{"prefix": "a/", "limit": "0"}`:   `limit is "0"`,
		`{"prefix": "a/", "limit": null}`:  "limit is null",
		`{"prefix": "a/", "end": ""}`:      `end is ""`,
		`{"prefix": "a/", "\u0065nd": ""}`: `end is ""`,
		`{"prefix": "a/", "start": null}`:  "start is null",
		`{"prefix": "", "end": "b"}`:       `prefix is ""`,

		`{"prefix": "a/", "start": "", "end": "", "reverse": false, "limit": 0}`: `end is ""`,
	} {
		for _, list := range []string{"then", "otherwise"} {
			for _, kind := range []string{`"delete_range"`, `"KIND_DELETE_RANGE"`} {
				text := `{"` + list + `": [{"kind": "read"}, {"kind": ` + kind + `, "range": ` + bounds + `}]}`
				if err := checkBounds(t, text); err == nil || !strings.Contains(err.Error(), list+"[1].range."+want) {
					t.Errorf("%s: got %v, want %s", text, err, want)
				}
			}
		}
	}
}

func TestZerosThatWidenNoDeletionPass(t *testing.T) {
	const text = `{"then": [
		{"kind": "delete_range", "range": {"prefix": "a/", "start": "", "reverse": false}},
		{"kind": "delete_range", "range": {"prefix": "", "start": "a", "end": "b"}},
		{"kind": "read_range", "range": {"end": "", "limit": 0}},
		{"kind": "write", "key": "k", "ttl_seconds": 0}]}`
	if err := checkBounds(t, text); err != nil {
		t.Error(err)
	}
}

func TestDeletionOfThePreviousPythonClientPasses(t *testing.T) {
	const text = `{"compare":[],"then":[{"kind":"KIND_DELETE_RANGE",` +
		`"range":{"prefix":"a\"/","start":"","end":"","reverse":false,"limit":0}}],"otherwise":[]}`
	if err := checkBounds(t, text); err != nil {
		t.Error(err)
	}
}
