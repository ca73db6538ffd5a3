//go:build ci || soak

package scenarios

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// edgeCall makes the call of an edge case with the Go client, and returns its result.
func edgeCall(ctx context.Context, db *client.Client, call, argumentsKey string) (string, error) {
	text, err := db.Get(ctx, argumentsKey)
	if err != nil {
		return "", err
	}
	var a edgeArguments
	if err := json.Unmarshal(text, &a); err != nil {
		return "", err
	}
	keys := client.Range{Prefix: optional(a.Prefix), Start: a.Start, End: optional(a.End), Limit: optional(a.Limit)}
	query := client.Query{Prefix: "d/", Where: goConditions(a.Where), Scan: true}
	selection := client.Selection{Prefix: "d/", Where: query.Where, Scan: true, Limit: keys.Limit}

	var entries []client.Entry
	switch call {
	case "delete_range":
		_, err = commitStep(ctx, db, client.Step{Kind: client.StepDeleteRange, Range: keys})
	case "read_range":
		entries, err = commitStep(ctx, db, client.Step{Kind: client.StepReadRange, Range: keys})
	case "put":
		ttl := time.Duration(a.TTLSeconds) * time.Second
		_, err = db.Write(ctx, client.WriteRequest{Key: "d/1", Value: []byte("{}"), TTL: ttl})
	case "find":
		query.Limit = 100
		entries, _, err = db.QueryPage(ctx, query, "")
	case "delete_where":
		_, err = db.DeleteWhere(ctx, selection)
	case "patch_where":
		_, err = db.PatchWhere(ctx, selection, client.Edits{Set: map[string]any{"n": a.Set["n"]}})
	case "add":
		sums, err := db.Patch(ctx, client.PatchRequest{Key: "d/1", Add: map[string]any{"n": a.N}})
		return sums["n"].String(), err
	case "aggregate":
		return aggregateByGo(ctx, db, query)
	case "rewrite":
		if text, err = db.Get(ctx, "d/1"); err == nil {
			_, err = db.Write(ctx, client.WriteRequest{Key: "d/2", Value: text})
		}
	default:
		err = fmt.Errorf("no call is named %q", call)
	}

	var names []string
	for _, e := range entries {
		names = append(names, e.Key)
	}
	return strings.Join(names, " "), err
}

func optional[T any](given *T) any {
	if given == nil {
		return nil
	}
	return *given
}

// commitStep runs one step, and returns the entries of its result.
func commitStep(ctx context.Context, db *client.Client, step client.Step) ([]client.Entry, error) {
	done, err := db.Commit(ctx, client.TransactRequest{Then: []client.Step{step}})
	if err != nil {
		return nil, err
	}
	return done.Results[0].Entries, nil
}

func aggregateByGo(ctx context.Context, db *client.Client, query client.Query) (string, error) {
	n := []string{"n"}
	groups, err := db.Aggregate(ctx, client.Aggregation{By: []string{"by"}, Sum: n, Min: n, Max: n}, query)
	var rows []string
	for _, g := range groups {
		rows = append(rows, fmt.Sprintf("[%s,%s,%s,%s]", g.Values[0], g.Sum["n"], g.Min["n"], g.Max["n"]))
	}
	return strings.Join(rows, " "), err
}

func goConditions(all []edgeCondition) client.Where {
	var parts []client.Where
	for _, c := range all {
		switch c.operator {
		case "":
			var alternatives []client.Where
			for _, alternative := range c.Or {
				alternatives = append(alternatives, goConditions(alternative))
			}
			parts = append(parts, client.AnyOf(alternatives...))
		case "some":
			parts = append(parts, client.Where{c.field: client.Where{"some": goConditions(c.nested)}})
		default:
			parts = append(parts, client.Where{c.field: client.Where{c.operator: goOperand(c.operand)}})
		}
	}
	return client.AllOf(parts...)
}

func goOperand(operand json.RawMessage) any {
	if string(operand) == "[]" {
		return []string(nil)
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateOnly} {
		if moment, err := time.Parse(`"`+layout+`"`, string(operand)); err == nil {
			return moment
		}
	}
	return operand
}
