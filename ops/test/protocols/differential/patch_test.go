//go:build ci || soak

package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

// addends leave out the numbers whose sums with others have over 100 digits.
const addends = `0 -0 1 -1 1.10 -1.55 0.1 0.2 1e2 -1E+2 25e-3 9007199254740993 9223372036854775807 null`

// patchable returns a document in which each field mostly has the type that its edits need.
func (s jsonSource) patchable(depth int) string {
	var members []string
	for range s.IntN(7) {
		name := s.oneOf("a n m tags inner")
		value := s.value()
		switch usual := s.IntN(20) > 0; {
		case usual && (name == "n" || name == "m"):
			value = s.oneOf(addends)
		case usual && name == "tags":
			value = s.array(s.IntN(3), s.value)
		case usual && name == "inner" && depth < 3:
			value = s.patchable(depth + 1)
		}
		members = append(members, fmt.Sprintf("%q: %s", name, value))
	}
	return "{" + strings.Join(members, ", ") + "}"
}

// patchSchema has what jsonb_set lacks: it creates no objects on the path, and leaves a wrong type alone.
const patchSchema = `
	CREATE FUNCTION old(body jsonb, path text[], want text, missing jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
	DECLARE found jsonb := coalesce(nullif(body #> path, 'null'), missing);
	BEGIN
		IF jsonb_typeof(found) <> want THEN RAISE 'wrong type'; END IF;
		RETURN found;
	END $$;
	CREATE FUNCTION edit(body jsonb, operator text, path text[], value jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
	DECLARE parent jsonb;
	BEGIN
		FOR i IN 1 .. cardinality(path) - 1 LOOP
			parent := old(body, path[:i], 'object', '{}');
			IF operator <> 'remove' THEN body := jsonb_set(body, path[:i], parent); END IF;
		END LOOP;
		CASE operator
		WHEN 'remove' THEN RETURN body #- path;
		WHEN 'add' THEN value := to_jsonb(old(body, path, 'number', '0')::numeric + value::numeric);
		WHEN 'append' THEN value := old(body, path, 'array', '[]') || jsonb_build_array(value);
		ELSE
		END CASE;
		RETURN jsonb_set(body, path, value);
	END $$`

// patch returns a patch, and an SQL expression that applies it to $1.
func (s jsonSource) patch() (text, sql string) {
	sql = "$1::text::jsonb"
	edits := map[string][]string{}
	var paths []string
	for range 1 + s.IntN(5) {
		operator := s.oneOf("set remove add append")
		name := s.oneOf("a n m tags")
		value := s.value()
		switch operator {
		case "add":
			name = s.oneOf("n m")
			value = s.oneOf(strings.TrimSuffix(addends, "null"))
		case "append":
			name = "tags"
		}
		path := strings.Repeat("inner.", s.IntN(3)) + name
		if slices.Contains(paths, path) {
			continue
		}

		paths = append(paths, path)
		sql = fmt.Sprintf("edit(%s, '%s', '{%s}', '%s')", sql, operator, strings.ReplaceAll(path, ".", ","), value)
		if operator == "remove" {
			edits[operator] = append(edits[operator], fmt.Sprintf("%q", path))
		} else {
			edits[operator] = append(edits[operator], fmt.Sprintf("%q: %s", path, value))
		}
	}
	list := func(operator string) string { return strings.Join(edits[operator], ", ") }
	return fmt.Sprintf(`{"set": {%s}, "remove": [%s], "add": {%s}, "append": {%s}}`,
		list("set"), list("remove"), list("add"), list("append")), sql
}

func TestPatchesAgreeWithPostgres(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	conn := must.Value(pgx.Connect(ctx, postgrestest.Start(t).Database(t)))(t)
	defer conn.Close(ctx)
	must.Value(conn.Exec(ctx, patchSchema))(t)

	const cases = 3000
	source := jsonSource{rand.New(rand.NewPCG(2, 0))}
	compared := 0
	for range cases {
		document := source.patchable(0)
		text, sql := source.patch()
		changed, _, refusal := must.Value(patch.Parse(text, coord.NewestTermFormat))(t).Apply([]byte(document), nil)
		if refusal != nil && strings.Contains(refusal.Error(), "outsized") {
			continue // Postgres has no such limit.
		}

		// The text of jsonb has sorted names and no spaces of the input, but keeps the decimal places of numbers.
		var got, want string
		err := conn.QueryRow(ctx, "SELECT "+sql+"::text", document).Scan(&want)
		if refusal == nil {
			must.Succeed(t, conn.QueryRow(ctx, "SELECT $1::text::jsonb::text", string(changed)).Scan(&got))
			compared++
		}
		if got != want || (err != nil && !strings.Contains(err.Error(), "wrong type")) {
			t.Fatalf("%s with %s is\n%s, %v, but in Postgres\n%s, %v", document, text, got, refusal, want, err)
		}
	}
	if compared < cases/2 {
		t.Errorf("only %d of %d patches apply, want half of them", compared, cases)
	}
}
