//go:build ci || soak

package differential

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// The values omit what Postgres treats differently: NUL, halves of surrogate pairs, outsized numbers and long texts.
const (
	jsonConstants = `null false true`
	jsonNumbers   = `0 -0 0.0 1 1.0 1e0 10e-1 1.4 2 2.5 10 1E+1 -1 -1.5 -1.55 -10 0.1 0.10000000000000001 1e-400
		-1e-400 1e400 -1e400 9007199254740992 9007199254740993 18446744073709551616`
	jsonTexts = `"" "1" "10" "2" "true" "null" "a" "\u0061" "A" "ab" "a\u0001" "a\n" "a\"" "a/" "a\/" "b" "é" "\u00e9"
		"e\u0301" "\uffff" "😀" "\ud83d\ude00" "É" "AB" "bab" "Maße" "MASSE" "ss"`
	jsonTimes = `"2026-05-01T12:00:00Z" "2026-05-01T14:00:00+02:00" "2026-05-01T12:00:00.000Z" "2026-05-01T12:00:00.5Z"
		"2026-05-01T12:00:01Z" "2026-04-30T23:30:00-13:00" "2026-05-02T00:15:00+12:45" "1969-12-31T23:59:59.999999Z"
		"2026-05-01\u002012:00:00Z" "2026-05-01\u002023:00:00.5+11" "2026-05-01T09:30:01-0230"
		"2026-05-01" "2026-05-02" "2026-05-01\u002012:00:00" "2026-05-01T12:00" "2026-05-01T14:00+02:00"`
	jsonContainers = `{} [] [1] {"a":1} ["a",null]`
)

// timeField is the only field with times, and has nothing else. SQL compares it as timestamptz.
const timeField = "at"

// jsonbSchema has the documents, and the order of mixed types, which differs from that of jsonb.
// Within each type, Postgres alone decides. An array or object equals every other one.
const jsonbSchema = `
	CREATE TABLE documents (key text COLLATE "C" PRIMARY KEY, body jsonb);
	CREATE TYPE term AS (rank int, truth boolean, number numeric, string text COLLATE "C");
	CREATE FUNCTION term_of(v jsonb) RETURNS term LANGUAGE sql IMMUTABLE AS $$ SELECT ROW(
		array_position('{"null",boolean,number,string}', jsonb_typeof(v)),
		CASE jsonb_typeof(v) WHEN 'boolean' THEN v::boolean END,
		CASE jsonb_typeof(v) WHEN 'number' THEN v::numeric END,
		CASE jsonb_typeof(v) WHEN 'string' THEN v #>> '{}' END)::term $$;
	CREATE FUNCTION folded(v jsonb) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$ SELECT CASE jsonb_typeof(v)
		WHEN 'string' THEN to_jsonb(normalize(lower(upper((v #>> '{}') COLLATE "und-x-icu")))) ELSE v END $$`

// jsonSource makes random documents and queries.
type jsonSource struct{ *rand.Rand }

func (s jsonSource) oneOf(words string) string {
	all := strings.Fields(words)
	return all[s.IntN(len(all))]
}

func (s jsonSource) scalar(field string) string {
	if field == timeField {
		return s.oneOf(jsonTimes)
	}
	kinds := []string{jsonConstants, jsonNumbers, jsonNumbers, jsonTexts, jsonTexts}
	return s.oneOf(kinds[s.IntN(len(kinds))])
}

func (s jsonSource) value() string {
	if s.IntN(10) == 0 {
		return s.oneOf(jsonContainers)
	}
	return s.scalar("")
}

func (s jsonSource) array(length int, element func() string) string {
	var elements []string
	for range length {
		elements = append(elements, element())
	}
	return "[" + strings.Join(elements, ",") + "]"
}

// item returns an element of an array of objects, which may lack its field, or be no object.
func (s jsonSource) item() string {
	if s.IntN(8) == 0 {
		return s.value()
	}
	return fmt.Sprintf(`{"n": %d, "sku": %s}`, s.IntN(3), s.value())
}

// document returns a JSON value whose fields may be missing, repeated, or of an unexpected type.
func (s jsonSource) document() string {
	if s.IntN(30) == 0 {
		return s.oneOf(`1 null "a" [{"a":1}]`)
	}
	members := []string{
		fmt.Sprintf("%q: %s", timeField, s.scalar(timeField)),
		fmt.Sprintf(`"amount": %s, "word": %s, "group": %d`, s.oneOf(addends), s.oneOf(jsonTexts+" null"), s.IntN(4)),
	}
	for range 12 {
		name := s.oneOf("a b inner inner.a tags items")
		value := s.value()
		switch usual := s.IntN(8) > 0; {
		case usual && name == "inner":
			value = fmt.Sprintf(`{"b": %s, "a": %s}`, s.value(), value)
		case usual && name == "tags":
			value = s.array(s.IntN(6), s.value)
		case usual && name == "items":
			value = s.array(s.IntN(6), s.item)
		}
		members = append(members, fmt.Sprintf("%q: %s", name, value))
	}
	return "{" + strings.Join(members, ", ") + "}"
}

// comparableDocument is like document, but an aggregate can compare all of its fields.
func (s jsonSource) comparableDocument() string {
	for {
		document := s.document()
		var d term.Document
		if !d.Read([]byte(document), wholeDocument.fields) || d.MisfitIn(wholeDocument.fields) == nil {
			return document
		}
	}
}

// jsonQuery is one query in both languages.
type jsonQuery struct {
	request coord.QueryRequest
	sql     string
	where   string // where is the condition in sql.
}

// query returns a query that an index with the fields can serve.
func (s jsonSource) query(fields []string) jsonQuery {
	// An array must be fixed, and only one fixed field may have alternatives.
	var conditions []condition
	fixed := max(s.IntN(len(fields)+1), slices.IndexFunc(fields, term.IsArray)+1)
	operator := s.oneOf("= in in")
	for _, field := range fields[:fixed] {
		conditions = append(conditions, s.comparison(wholeDocument, field, operator))
		operator = "="
	}
	for range s.IntN(3) {
		if fixed < len(fields) && s.IntN(2) == 0 {
			conditions = append(conditions, s.comparison(wholeDocument, fields[fixed], s.oneOf(operators)))
		} else {
			conditions = append(conditions, s.condition(wholeDocument, 1))
		}
	}

	return newQuery(allOf(conditions), coord.QueryRequest{
		OrderBy: fields[fixed:], Reverse: s.IntN(2) == 0, Values: s.IntN(2) == 0, Limit: 2 << s.IntN(7),
	})
}

func newQuery(where condition, request coord.QueryRequest) jsonQuery {
	request.Tenant = cluster.Tenant
	request.Prefix = "doc/"
	request.Where = where.json
	all := "jsonb_typeof(body) = 'object' AND " + where.sql
	return jsonQuery{request, "SELECT key FROM documents WHERE " + all + " ORDER BY " + sqlOrder(request), all}
}

// grouped returns a count of a query's keys by some fields. Its SQL has a row for each group, in order. The row has the
// count, or says that a value cannot be a group.
func grouped(q jsonQuery, fields []string) jsonQuery {
	var tables, terms, containers []string
	for i, field := range fields {
		column := fmt.Sprint("v", i)
		tables = append(tables, fmt.Sprintf("LATERAL %s AS t%d(%s)", sqlValues("body", field), i, column))
		terms = append(terms, sqlTerm(field, column))
		containers = append(containers, fmt.Sprintf("jsonb_typeof(%s) IN ('array', 'object')", column))
	}
	q.request.Count = true
	q.request.GroupBy = fields
	q.sql = fmt.Sprintf(
		"SELECT CASE WHEN bool_or(%s) THEN '%s' ELSE count(DISTINCT key)::text END FROM documents, %s "+
			"WHERE %s GROUP BY %s ORDER BY %[5]s",
		strings.Join(containers, " OR "), noGroup, strings.Join(tables, ", "), q.where, strings.Join(terms, ", "))
	return q
}

const noGroup = "no group"

// sqlOrder returns the order of a request. The keys descend if all fields do.
func sqlOrder(request coord.QueryRequest) (order string) {
	direction := map[bool]string{request.Reverse: " ASC", !request.Reverse: " DESC"}
	allDescend := len(request.OrderBy) > 0
	for _, field := range request.OrderBy {
		field, descends := strings.CutPrefix(field, "-")
		allDescend = allDescend && descends
		order += sqlTerm(field, sqlField("body", field)) + direction[descends] + ", "
	}
	return order + "key" + direction[allDescend]
}

// askPostgres stores pairs of keys and documents in order, and returns the keys that each query finds.
func askPostgres(t *testing.T, writes [][2]string, queries []jsonQuery) (answers [][]string) {
	ctx := t.Context()
	conn := must.Value(pgx.Connect(ctx, postgrestest.Start(t).Database(t)))(t)
	defer conn.Close(ctx)
	must.Value(conn.Exec(ctx, "SET jit = off"))(t) // Compiling a query would take longer than running it.
	must.Value(conn.Exec(ctx, "SET TIME ZONE 'UTC'"))(t)
	must.Value(conn.Exec(ctx, jsonbSchema))(t)

	const put = "INSERT INTO documents VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET body = excluded.body"
	for _, w := range writes {
		must.Value(conn.Exec(ctx, put, w[0], w[1]))(t)
	}
	for _, q := range queries {
		rows := must.Value(conn.Query(ctx, q.sql))(t)
		answers = append(answers, must.Value(pgx.CollectRows(rows, pgx.RowTo[string]))(t))
	}
	return answers
}

var indexes = [][]string{
	{"a"}, {"inner.a"}, {timeField}, {"tags[]"}, {"a", "b"}, {"b", timeField}, {"tags[]", "inner.a"},
	{timeField, "tags[]", "a"}, {timeField, "b", "inner.a", "a"}, {"items[].sku"}, {"items[].sku", "a"},
	{"word[nocase]"}, {"tags[][nocase]", "a[nocase]"}, {`["inner.a"]`},
}

// writes returns pairs of keys and documents. Some overwrite others.
func (s jsonSource) writes(document func(jsonSource) string) [][2]string {
	writes := make([][2]string, 400)
	for i := range writes {
		writes[i] = [2]string{fmt.Sprint("doc/", s.IntN(len(writes))), document(s)}
	}
	return writes
}

// store lets a build index the first half of some writes, and their own commits the others.
func store(c *cluster.Cluster, writes [][2]string) {
	for _, w := range writes[:len(writes)/2] {
		c.Put(w[0], w[1])
	}
	for _, fields := range indexes {
		c.Must(c.Engine().Indexes.Create(c.Context(), coord.Index{Tenants: "*", Prefix: "doc/", Fields: fields}))
	}
	for _, w := range writes[len(writes)/2:] {
		c.Put(w[0], w[1])
	}
}

func TestQueriesAgreeWithPostgres(t *testing.T) {
	t.Parallel()
	source := jsonSource{rand.New(rand.NewPCG(1, 0))}
	writes := source.writes(jsonSource.document)
	queries := make([]jsonQuery, 600)
	for i := range queries {
		queries[i] = source.query(indexes[i%len(indexes)])
	}

	answers := askPostgres(t, writes, queries)
	telling := slices.DeleteFunc(slices.Clone(answers), func(keys []string) bool { return len(keys) < 2 })
	if len(telling) < len(queries)/2 {
		t.Errorf("only %d of %d queries find several keys, want half of them", len(telling), len(queries))
	}

	cluster.Run(t, cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		store(c, writes)
		for i, q := range queries {
			scan := q.request
			scan.Scan = true
			scan.OrderBy = nil
			expectAnswer(c, q, answers[i])
			expectAnswer(c, jsonQuery{request: scan, sql: q.sql}, answers[i])
			if len(q.request.OrderBy) > 0 {
				expectOffset(c, q, 1+source.IntN(len(answers[i])+2), answers[i])
			}
		}
	})
}

func TestGroupsAgreeWithPostgres(t *testing.T) {
	t.Parallel()
	source := jsonSource{rand.New(rand.NewPCG(5, 0))}
	writes := source.writes(jsonSource.comparableDocument)
	groupings := [][]string{{timeField}, {"a"}, {"inner.a", timeField}, {"tags[]"}, {"items[].sku", timeField}}
	groupings = append(groupings, []string{"word[nocase]"})
	counts := make([]jsonQuery, 300)
	for i := range counts {
		counts[i] = grouped(source.query(indexes[i%len(indexes)]), groupings[i%len(groupings)])
	}
	groups := askPostgres(t, writes, counts)

	cluster.Run(t, cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		store(c, writes)
		compared := 0
		for i, q := range counts {
			compared += expectGroups(c, q, groups[i])
		}
		if compared < len(counts) {
			c.Errorf("only %d groups are compared, want one for each count", compared)
		}
	})
}

func expectAnswer(c *cluster.Cluster, q jsonQuery, want []string) {
	got := c.Matching(q.request)
	if len(q.request.OrderBy) == 0 { // The order is not defined.
		slices.Sort(got)
		want = slices.Sorted(slices.Values(want))
	}
	if !slices.Equal(got, want) {
		c.Fatalf("%+v finds\n%q, but\n%s finds\n%q", q.request, got, q.sql, want)
	}
}

// expectOffset skips some keys by pages of a count, as the clients do.
func expectOffset(c *cluster.Cluster, q jsonQuery, offset int, all []string) {
	count := q.request
	count.Count = true
	for left := offset; left > 0; {
		count.Limit = min(left, q.request.Limit)
		page, err := c.Engine().Queries.Query(c.Context(), coord.Free{}, count)
		c.Must(err)
		left -= page.Count
		count.After = page.Next
		if page.Next == nil {
			if offset < len(all) {
				c.Fatalf("%+v ends before the offset %d of %d keys", count, offset, len(all))
			}
			return
		}
	}
	q.request.After = count.After
	expectAnswer(c, q, all[min(offset, len(all)):])
}

// expectGroups merges the groups of all pages as the clients do, and returns their number.
func expectGroups(c *cluster.Cluster, q jsonQuery, want []string) int {
	pages, err := c.Query(q.request)
	if slices.Contains(want, noGroup) && errors.Is(err, coord.ErrInvalidRequest) {
		return 0
	}
	c.Must(err)

	counts := map[string]int{}
	for _, g := range pages.Groups {
		counts[g.Terms] += g.Count
	}
	var got []string
	for _, terms := range slices.Sorted(maps.Keys(counts)) {
		got = append(got, fmt.Sprint(counts[terms]))
	}
	if !slices.Equal(got, want) {
		c.Fatalf("%+v counts\n%q, but\n%s counts\n%q", q.request, got, q.sql, want)
	}
	return len(got)
}
