//go:build ci || soak

package scenarios

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// argumentsKey has the arguments of an edge case, so that each client parses their numbers as it does any value's.
const argumentsKey = "arguments"

// edgeInterface makes the call of an edge case in a session's tenant.
type edgeInterface func(*testing.T, *session, edgeCase) drivers.Reply

// Each edge case has the same outcome through all five interfaces, or the reason why not.
func interfacesAgree(t *testing.T, g *group) {
	var all sync.WaitGroup
	for _, s := range g.sessions {
		if strings.HasSuffix(s.driver.Name, "asyncio") {
			continue // It encodes and decodes with the code of the blocking client.
		}
		all.Go(func() {
			playEdgeCases(t, s, s.driver.Name, callDriver)
			if s.driver.grpc {
				playEdgeCases(t, s, "http", callHTTP)
				playEdgeCases(t, s, "command", callCommand)
			}
		})
	}
	all.Wait()
}

func callDriver(_ *testing.T, s *session, c edgeCase) drivers.Reply {
	return next(s.start(drivers.Request{Op: "edge", Key: argumentsKey, Value: c.call}, 1))
}

func playEdgeCases(t *testing.T, s *session, name string, call edgeInterface) {
	t.Run(name, func(t *testing.T) {
		for _, c := range edgeCases {
			before := s.prepare(t, c)
			reply := call(t, s, c)
			parts := append([]string{cmp.Or(reply.Reason, reply.Error, reply.Value)}, s.changesSince(t, before)...)
			if got, want := strings.TrimSpace(strings.Join(parts, " ")), c.outcomeThrough(name); got != want {
				t.Errorf("%s: got %q, want %q. %s", c.name, got, want, reply.Error)
			}
			if strings.Contains(reply.Error, "count_by") {
				t.Errorf("%s: the error names an option that only some interfaces have: %s", c.name, reply.Error)
			}
		}
	})
}

func (c edgeCase) outcomeThrough(name string) string {
	language, _, _ := strings.Cut(name, " ")
	for _, d := range c.differs {
		if slices.Contains(strings.Fields(d.interfaces), language) {
			return d.outcome
		}
	}
	return c.want
}

// prepare replaces the documents by those of a case, and returns them.
func (s *session) prepare(t *testing.T, c edgeCase) map[string]string {
	documents := map[string]string{}
	steps := []client.Step{
		{Kind: client.StepDeleteRange, Range: client.Range{Prefix: "d/"}},
		{Kind: client.StepWrite, Key: argumentsKey, Value: []byte(c.arguments)},
	}
	for i, value := range c.stored {
		key := fmt.Sprint("d/", i+1)
		documents[key] = value
		steps = append(steps, client.Step{Kind: client.StepWrite, Key: key, Value: []byte(value)})
	}
	must.Value(s.observer.Commit(t.Context(), client.TransactRequest{Tenant: s.tenant, Then: steps}))(t)
	return documents
}

// changesSince returns -KEY for each document that is gone, and KEY=VALUE for each that is new or different.
func (s *session) changesSince(t *testing.T, before map[string]string) (changes []string) {
	read := client.Step{Kind: client.StepReadRange, Range: client.Range{Prefix: "d/"}, Values: true}
	request := client.TransactRequest{Tenant: s.tenant, Then: []client.Step{read}}
	gone := maps.Clone(before)
	for _, e := range must.Value(s.observer.Commit(t.Context(), request))(t).Results[0].Entries {
		delete(gone, e.Key)
		if string(e.Value) != before[e.Key] {
			changes = append(changes, e.Key+"="+string(e.Value))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(gone)) {
		changes = append(changes, "-"+key)
	}
	return changes
}

// edgeArguments are the arguments of all calls. Those of another call are nil.
type edgeArguments struct {
	Prefix, End *string
	Start       string
	Limit       *int32
	TTLSeconds  int `json:"ttl_seconds"`
	Where       []edgeCondition
	Set         map[string]json.RawMessage
	N           json.RawMessage
}

// edgeCondition is either a field with an operator and its operand, or alternatives.
type edgeCondition struct {
	field, operator string
	operand         json.RawMessage
	nested          []edgeCondition // nested is the operand of "some".
	Or              [][]edgeCondition
}

func (c *edgeCondition) UnmarshalJSON(text []byte) error {
	if text[0] == '{' {
		return json.Unmarshal(text, &struct{ Or *[][]edgeCondition }{&c.Or})
	}
	if err := json.Unmarshal(text, &[]any{&c.field, &c.operator}); err != nil {
		return err
	}
	var members []json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return err
	}
	c.operand = members[2]
	if c.operator == "some" {
		return json.Unmarshal(c.operand, &c.nested)
	}
	return nil
}

// edgeGroup is a group of an aggregate, as HTTP and the command line print it.
type edgeGroup struct {
	Values        []json.RawMessage
	Sum, Min, Max map[string]json.RawMessage
}

func (g edgeGroup) String() string {
	return fmt.Sprintf("[%s,%s,%s,%s]", g.Values[0], g.Sum["n"], g.Min["n"], g.Max["n"])
}

// edgeStep returns the JSON of a transaction for HTTP and the command line, or "" if the call is no step.
func edgeStep(c edgeCase) string {
	fields := map[string]string{
		"delete_range": `"kind":"delete_range","range":` + c.arguments,
		"read_range":   `"kind":"read_range","range":` + c.arguments,
		"put":          `"kind":"write","key":"d/1","text":"{}",` + strings.Trim(c.arguments, "{}"),
		"add":          `"kind":"patch","key":"d/1","patch":{"add":` + c.arguments + `}`,
	}[c.call]
	if fields == "" {
		return ""
	}
	return `{"then":[{` + fields + `}]}`
}

// edgeResponse has what HTTP and the command line print as JSON, for all calls.
type edgeResponse struct {
	edgeGroup
	Groups  []edgeGroup
	Key     string
	Keys    []string
	Results []struct {
		Entries []struct{ Key string }
		Sums    map[string]json.RawMessage
	}
}

// resultOf returns the result in a sequence of JSON objects.
func resultOf(t *testing.T, output string) string {
	var words []string
	for objects := json.NewDecoder(strings.NewReader(output)); objects.More(); {
		var r edgeResponse
		must.Succeed(t, objects.Decode(&r))
		if r.Values != nil {
			r.Groups = append(r.Groups, r.edgeGroup)
		}
		for _, group := range r.Groups {
			words = append(words, group.String())
		}
		for _, step := range r.Results {
			for _, e := range step.Entries {
				words = append(words, e.Key)
			}
			words = append(words, string(step.Sums["n"]))
		}
		words = append(append(words, r.Key), r.Keys...)
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}
