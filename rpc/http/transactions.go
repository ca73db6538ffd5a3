package http

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/txnjson"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

// transaction only describes the body for OpenAPI; see registerRaw.
type transaction struct {
	Compare   []comparison `json:"compare,omitempty"`
	Then      []step       `json:"then,omitempty" doc:"runs if all comparisons hold"`
	Otherwise []step       `json:"otherwise,omitempty" doc:"runs if one does not"`
}

type comparison struct {
	Key          string    `json:"key,omitempty" doc:"set exactly one of key, range and lease"`
	Range        *keyRange `json:"range,omitempty" doc:"with absent, present or version"`
	Lease        string    `json:"lease,omitempty" doc:"holds while this lease has fencing_token"`
	FencingToken string    `json:"fencing_token,omitempty"`
	Absent       bool      `json:"absent,omitempty" doc:"set exactly one of absent, present, version, value and text"`
	Present      bool      `json:"present,omitempty"`
	Version      string    `json:"version,omitempty"`
	Value        []byte    `json:"value,omitempty"`
	Text         string    `json:"text,omitempty" doc:"the value as plain text, not in base64"`
}

type keyRange struct {
	Prefix  string `json:"prefix,omitempty" doc:"not empty in a deletion, unless it has both start and end"`
	Start   string `json:"start,omitempty" doc:"the lowest key"`
	End     string `json:"end,omitempty" doc:"above the highest key; not empty in a deletion"`
	Reverse bool   `json:"reverse,omitempty"`
	Limit   int32  `json:"limit,omitempty" doc:"only this many first keys count; default: all keys or an error. A deletion refuses 0"`
}

type step struct {
	Kind        string `json:"kind" enum:"KIND_WRITE,KIND_DELETE,KIND_READ,KIND_INCREMENT,KIND_PATCH,KIND_READ_RANGE,KIND_DELETE_RANGE,write,delete,read,increment,patch,read_range,delete_range"`
	Key         string `json:"key,omitempty"`
	Value       []byte `json:"value,omitempty" doc:"of a write"`
	Text        string `json:"text,omitempty" doc:"instead of value: plain text, not in base64"`
	TTLSeconds  int64  `json:"ttl_seconds,omitempty" doc:"of a write or increment"`
	KeepTTL     bool   `json:"keep_ttl,omitempty" doc:"of a write"`
	ExpiresAtMs int64  `json:"expires_at_ms,omitempty" doc:"of a write"`
	Delta       int64  `json:"delta,omitempty" doc:"of an increment, like min, max and initial"`
	Min         int64  `json:"min,omitempty"`
	Max         int64  `json:"max,omitempty"`
	Initial     int64  `json:"initial,omitempty"`

	Patch     *patchBody `json:"patch,omitempty" doc:"of KIND_PATCH; this object, or its JSON as a string"`
	Returning bool       `json:"returning,omitempty" doc:"of KIND_PATCH: the result has the new value"`

	Range         *keyRange `json:"range,omitempty" doc:"instead of key"`
	IncludeValues bool      `json:"include_values,omitempty" doc:"of KIND_READ_RANGE"`
}

type patchBody struct {
	Where   rawPart        `json:"where,omitempty" doc:"conditions as in a query"`
	Initial map[string]any `json:"initial,omitempty" doc:"the object to patch if the key is absent"`
	Edits
}

// Edits is exported only so that OpenAPI describes its fields where it is embedded.
type Edits struct {
	Set    map[string]any     `json:"set,omitempty" doc:"maps fields, such as address.city, to their new values"`
	Remove []string           `json:"remove,omitempty"`
	Add    map[string]float64 `json:"add,omitempty" doc:"exact decimals; a missing field counts as 0"`
	Append map[string]any     `json:"append,omitempty" doc:"maps arrays to one more element"`
}

type transactOutput struct{ Body transactOutputBody }

type transactOutputBody struct {
	Success     bool         `json:"success"`
	Matched     bool         `json:"matched" doc:"all comparisons held"`
	Results     []stepResult `json:"results" nullable:"false" doc:"one for each step that has run"`
	IsDuplicate bool         `json:"is_duplicate"`

	FailedComparison *int32 `json:"failed_comparison,omitempty" doc:"the index of the first comparison that did not hold"`
}

type stepResult struct {
	Absent bool `json:"absent"`
	StepValue
	Entries []rangeEntry `json:"entries" nullable:"false" required:"false" doc:"of KIND_READ_RANGE"`
	Deleted int32        `json:"deleted" required:"false" doc:"of KIND_DELETE_RANGE"`
	LastKey string       `json:"last_key" required:"false" doc:"the last key of a range that was read or deleted"`

	Sums map[string]string `json:"sums,omitempty" doc:"of KIND_PATCH: the new number in each field of add, as text"`
}

type rangeEntry struct {
	Key string `json:"key"`
	StepValue
}

// StepValue is exported only so that OpenAPI describes its fields where it is embedded.
type StepValue struct {
	Value        []byte `json:"value" doc:"of a read; of an increment, the number as text"`
	ValueOmitted bool   `json:"value_omitted" doc:"the response is full"`
	Version      string `json:"version" doc:"of a read; empty if an earlier step has changed the key or the range"`
	ExpiresAtMs  int64  `json:"expires_at_ms"`
	UpdatedAt    int64  `json:"updated_at,omitempty" doc:"of the last write, in milliseconds since 1970"`
	Type         string `json:"type,omitempty" doc:"hash, set, zset or list; absent for a string. The value of a collection is its members as JSON."`
}

// transactions adds the route for transactions.
func (s *service) transactions(api huma.API) {
	registerRaw[transaction](api, route("transact", http.MethodPost, "/v1/tenants/{tenant}/transactions",
		"Read and change several keys at one moment", 0), served(s, entry.Transact.Name, s.transact))
}

func (s *service) transact(ctx context.Context, in *idempotentInput, out *transactOutput) error {
	program, err := in.prepare(ctx, s.gate)
	if err != nil {
		return err
	}
	response, err := program.Execute(ctx)
	reportContention(ctx, program.Follow)
	if err != nil {
		return err
	}
	out.Body = transactBody(response)
	return nil
}

func transactBody(m *pb.TransactResponse) transactOutputBody {
	results := make([]stepResult, len(m.Results))
	for i, r := range m.Results {
		entries := make([]rangeEntry, len(r.Entries))
		for j, e := range r.Entries {
			value := StepValue{notNull(e.Value), e.ValueOmitted, e.Version, e.ExpiresAtMs, updatedAt(e.Version), e.Type}
			entries[j] = rangeEntry{e.Key, value}
		}
		value := StepValue{notNull(r.Value), r.ValueOmitted, r.Version, r.ExpiresAtMs, updatedAt(r.Version), r.Type}
		results[i] = stepResult{r.Absent, value, entries, r.Deleted, r.LastKey, r.Sums}
	}
	return transactOutputBody{
		Success: true, Matched: m.Matched, Results: results, IsDuplicate: m.IsDuplicate,
		FailedComparison: m.FailedComparison,
	}
}

// updatedAt returns the time of the write that has made a key's version, or 0 for any other text, such as the version
// of a range. The stored response of a transaction has only the version.
func updatedAt(version string) int64 {
	if version == "" {
		return 0
	}
	change, _ := coord.ParseChangeID(version)
	return entry.Milliseconds(change.Timestamp)
}

// prepare decodes and validates the transaction, in a CPU slot if the body is large.
func (in *idempotentInput) prepare(ctx context.Context, gate *entry.Gate) (program *steps.Program, err error) {
	err = gate.Prepare(ctx, in.Tenant, len(in.RawBody), func() (err error) {
		program, err = in.compile(gate)
		return err
	})
	return program, err
}

func (in *idempotentInput) compile(gate *entry.Gate) (*steps.Program, error) {
	req := new(pb.TransactRequest)
	err := in.decode(req, steps.MaxElements, txnjson.Unmarshal)
	if err != nil {
		return nil, err
	}
	if err := txnjson.RejectUnsetBounds(in.RawBody, req); err != nil {
		return nil, check.Invalid("%s", err)
	}
	req.IdempotencyKey, req.StampMs, err = in.identity(req)
	if err != nil {
		return nil, err
	}
	req.TenantId = in.Tenant
	return steps.Compile(gate, req)
}
