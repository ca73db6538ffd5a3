package txnjson

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// RejectUnsetBounds is like RejectUnset, but only for the ranges that a request deletes. The JSON may have short forms.
func RejectUnsetBounds(text []byte, request *pb.TransactRequest) error {
	if !slices.ContainsFunc(request.Then, deletesRange) && !slices.ContainsFunc(request.Otherwise, deletesRange) {
		return nil
	}
	var given struct{ Then, Otherwise []givenStep }
	if err := json.Unmarshal(text, &given); err != nil {
		return fmt.Errorf("read the ranges to delete: %w", err)
	}
	if err := rejectUnsetBounds(given.Then, request.Then); err != nil {
		return fmt.Errorf("then%w", err)
	}
	if err := rejectUnsetBounds(given.Otherwise, request.Otherwise); err != nil {
		return fmt.Errorf("otherwise%w", err)
	}
	return nil
}

// givenStep is a step as its sender has spelled it.
type givenStep struct{ Kind, Range json.RawMessage }

func deletesRange(step *pb.Step) bool {
	return step.GetKind() == pb.Step_KIND_DELETE_RANGE && step.GetRange() != nil
}

// rejectUnsetBounds checks one list of steps. An error begins with the index.
func rejectUnsetBounds(given []givenStep, steps []*pb.Step) error {
	for i, step := range steps {
		if !deletesRange(step) || given[i].isOfPreviousPythonClient() {
			continue
		}
		if err := rejectUnsetFields(given[i].Range, step.Range.ProtoReflect(), true); err != nil {
			return fmt.Errorf("[%d].range.%w", i, err)
		}
	}
	return nil
}

const jsonString = `"(?:[^"\\]|\\.)*"`

var rangeWithAllFields = regexp.MustCompile(`^\{"prefix":` + jsonString + `,"start":` + jsonString + `,"end":` +
	jsonString + `,"reverse":(?:true|false),"limit":\d+\}$`)

// isOfPreviousPythonClient reports whether a step has the very bytes that the Python client of cluster version 8 sends.
// That client refuses its caller's zeros, but spells out the bounds that were left out, and has no header that names
// it. Servers are upgraded before clients, so this must pass until coord.OldestClusterVersion is 9.
func (s givenStep) isOfPreviousPythonClient() bool {
	return string(s.Kind) == `"KIND_DELETE_RANGE"` && rangeWithAllFields.Match(s.Range)
}
