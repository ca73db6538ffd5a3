//go:build ci || soak

package differential

import (
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// anyPlan is a QueryRequest.MaxVisited that no query reaches. It leaves the choice of an index or a scan to the engine.
const anyPlan = 1_000_000

// sorted returns a query with any conditions and any order, which few indexes have.
func (s jsonSource) sorted() jsonQuery {
	request := coord.QueryRequest{MaxVisited: anyPlan, Reverse: s.IntN(4) == 0, Limit: 8 << s.IntN(5)}
	fields := []string{"a", "b", "inner.a", `["inner.a"]`, timeField, "word" + nocase, "group"}
	for _, i := range s.Perm(len(fields))[:1+s.IntN(3)] {
		request.OrderBy = append(request.OrderBy, s.pick([]string{"", "-"})+fields[i])
	}
	if s.IntN(10) == 0 {
		return newQuery(allOf([]condition{s.longIn(s.oneOf("a tags[]"))}), request)
	}
	return newQuery(s.conditions(wholeDocument, 1), request)
}

// compareWithPostgres passes each of some queries to a check, with the rows that Postgres has returned.
func compareWithPostgres(
	t *testing.T, seed uint64, document func(jsonSource) string, next func(jsonSource) jsonQuery,
	check func(*cluster.Cluster, jsonQuery, []string),
) {
	t.Parallel()
	source := jsonSource{rand.New(rand.NewPCG(seed, 0))}
	writes := source.writes(document)
	queries := make([]jsonQuery, 300)
	for i := range queries {
		queries[i] = next(source)
	}
	answers := askPostgres(t, writes, queries)
	telling := slices.DeleteFunc(slices.Clone(answers), func(rows []string) bool { return len(rows) < 2 })
	if len(telling) < len(queries)/3 {
		t.Errorf("only %d of %d queries have several rows, want a third of them", len(telling), len(queries))
	}

	cluster.Run(t, cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		store(c, writes)
		for i, q := range queries {
			check(c, q, answers[i])
		}
	})
}

func TestSortsAndTotalsAgreeWithPostgres(t *testing.T) {
	document := jsonSource.document
	compareWithPostgres(t, 3, document, jsonSource.sorted, func(c *cluster.Cluster, q jsonQuery, want []string) {
		expectAnswer(c, q, want)

		q.request.Offset = c.Rand.IntN(len(want) + 2)
		q.request.CountUpTo = 1 + c.Rand.IntN(2*len(want)+1)
		page, err := c.Engine().Queries.Query(c.Context(), coord.Free{}, q.request)
		c.Must(err)
		keys := want[min(q.request.Offset, len(want)):min(q.request.Offset+q.request.Limit, len(want))]
		if !slices.Equal(page.Keys, keys) || page.Total != min(len(want), q.request.CountUpTo) {
			c.Fatalf("%+v finds\n%q of %d, but\n%s finds\n%q of %d", q.request, page.Keys, page.Total, q.sql, keys,
				len(want))
		}
	})
}

// aggregate returns a query whose SQL has a JSON array for each group, in order, as rowOf makes it.
func (s jsonSource) aggregate() jsonQuery {
	q := newQuery(s.conditions(wholeDocument, 1), coord.QueryRequest{
		MaxVisited: anyPlan, Count: true,
		Sum: []string{"amount"}, Min: []string{"amount", "word"}, Max: []string{"amount", "word"},
	})
	q.sql = `SELECT jsonb_build_array(count(*), coalesce(sum(amount), 0), min(amount), max(amount),
		min(word), max(word))::text
		FROM documents, LATERAL (SELECT (body ->> 'amount')::numeric, (body ->> 'word') COLLATE "C") AS f(amount, word)
		WHERE ` + q.where
	if field := s.pick([]string{"", "group", "word" + nocase, timeField}); field != "" {
		q.request.GroupBy = []string{field}
		q.sql += fmt.Sprintf(" GROUP BY %s ORDER BY %[1]s", sqlTerm(field, sqlField("body", field)))
	}
	return q
}

func rowOf(g coord.Group) string {
	return fmt.Sprintf("[%d, %s, %s, %s, %s, %s]",
		g.Count, g.Sum["amount"], g.Min["amount"], g.Max["amount"], g.Min["word"], g.Max["word"])
}

// exactly returns one spelling of some JSON arrays, with their numbers as fractions.
func exactly(c *cluster.Cluster, rows []string) (text string) {
	for _, row := range rows {
		decoder := json.NewDecoder(strings.NewReader(row))
		decoder.UseNumber()
		var values []any
		c.Must(decoder.Decode(&values))
		for _, value := range values {
			if number, ok := value.(json.Number); ok {
				value, _ = new(big.Rat).SetString(number.String())
			}
			text += fmt.Sprintf("%T(%[1]v) ", value)
		}
		text += "\n"
	}
	return text
}

func TestAggregatesAgreeWithPostgres(t *testing.T) {
	document := jsonSource.comparableDocument
	compareWithPostgres(t, 4, document, jsonSource.aggregate, func(c *cluster.Cluster, q jsonQuery, want []string) {
		page, err := c.Query(q.request)
		c.Must(err)
		var got []string
		for _, g := range page.Groups {
			got = append(got, rowOf(g))
		}
		if exactly(c, got) != exactly(c, want) {
			c.Fatalf("%+v gives\n%q, but\n%s gives\n%q", q.request, got, q.sql, want)
		}
	})
}
