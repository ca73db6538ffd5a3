//go:build ci || soak

package differential

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

const (
	operators = "= != != < <= > >= in not_in starts_with ends_with contains"
	nocase    = "[nocase]"
)

// condition is a condition, or a list of them, in both languages.
type condition struct{ json, sql string }

// subject is what conditions test: an SQL expression, and the fields that it may have.
type subject struct {
	sql            string
	fields, arrays []string
}

var wholeDocument = subject{
	sql: "body",
	fields: []string{
		"a", "b", "inner.a", `["inner.a"]`, `["inner"]["a"]`, "tags[]", "items[].sku", timeField, "word",
		"word" + nocase, "a" + nocase, "tags[]" + nocase, "items[].sku" + nocase,
	},
	arrays: []string{"tags", "items"},
}

func (s jsonSource) pick(choices []string) string { return choices[s.IntN(len(choices))] }

func allOf(conditions []condition) condition {
	json, sql := []string{}, []string{"true"}
	for _, c := range conditions {
		json = append(json, c.json)
		sql = append(sql, c.sql)
	}
	return condition{"[" + strings.Join(json, ",") + "]", "(" + strings.Join(sql, " AND ") + ")"}
}

// conditions returns a list of at least one condition.
func (s jsonSource) conditions(of subject, level int) condition {
	all := []condition{s.condition(of, level)}
	if s.IntN(3) == 0 {
		all = append(all, s.condition(of, level))
	}
	return allOf(all)
}

// condition returns any condition for a list at some level of nesting.
func (s jsonSource) condition(of subject, level int) condition {
	const deepest = 3
	switch kind := s.IntN(6); {
	case kind == 0 && level < deepest:
		return s.anyOf(of, level)
	case kind == 1 && level < deepest:
		return s.some(of, level)
	}
	return s.comparison(of, s.pick(of.fields), s.oneOf(operators))
}

func (s jsonSource) anyOf(of subject, level int) condition {
	json, sql := []string{}, []string{"false"}
	for range s.IntN(4) {
		alternative := s.conditions(of, level+1)
		json = append(json, alternative.json)
		sql = append(sql, alternative.sql)
	}
	return condition{`{"or":[` + strings.Join(json, ",") + "]}", "(" + strings.Join(sql, " OR ") + ")"}
}

func (s jsonSource) some(of subject, level int) condition {
	array := s.pick(of.arrays)
	element := subject{sql: fmt.Sprint("element", level), fields: []string{"", nocase}, arrays: []string{""}}
	if array == "items" {
		element.fields = []string{"sku", "sku" + nocase, "n", "sku[]"}
		element.arrays = []string{"sku"}
	}
	within := s.conditions(element, level+1)
	return condition{
		fmt.Sprintf(`[%q,"some",%s]`, array, within.json),
		fmt.Sprintf("EXISTS (SELECT FROM %s AS elements(%s) WHERE %s)",
			sqlValues(of.sql, array+"[]"), element.sql, within.sql),
	}
}

var nullPattern = regexp.MustCompile(`(^|[[,])null`)

func (s jsonSource) comparison(of subject, field, operator string) condition {
	if field == timeField && sqlTextTests[operator] != "" {
		operator = ">="
	}
	operand := s.operand(field, operator)
	for term.IsArray(field) && nullPattern.MatchString(operand) { // Null beside [] is refused.
		operand = s.operand(field, operator)
	}
	return condition{
		fmt.Sprintf(`[%q,%q,%s,"nullable"]`, field, operator, operand), sqlCondition(of.sql, field, operator, operand),
	}
}

func (s jsonSource) operand(field, operator string) string {
	if sqlTextTests[operator] != "" {
		return s.oneOf(jsonTexts)
	}
	if operator != "in" && operator != "not_in" {
		return s.scalar(field)
	}

	values := s.array(s.IntN(12), func() string { return s.scalar(field) })
	if field != timeField && s.IntN(4) == 0 { // Most of these numbers are in no document.
		number := func() string { return fmt.Sprint(s.IntN(2000) - 1000) }
		values = s.array(coord.MaxAlternatives-12, number) + "," + values
		values = strings.NewReplacer("],[]", "]", "],[", ",").Replace(values)
	}
	return values
}

// longIn returns a condition with more values than an index looks up.
func (s jsonSource) longIn(field string) condition {
	next := -coord.MaxAlternatives
	operand := s.array(coord.MaxAlternatives+3, func() string {
		next++
		return fmt.Sprint(next)
	})
	return condition{fmt.Sprintf(`[%q,"in",%s]`, field, operand), sqlCondition("body", field, "in", operand)}
}

var namePattern = regexp.MustCompile(`"[^"]*"|[^.\[\]]+`)

// sqlField returns the jsonb of a field without [] in some value. A missing field is null.
func sqlField(value, field string) string {
	path := strings.Join(namePattern.FindAllString(strings.TrimSuffix(field, nocase), -1), ",")
	return sqlFolded(field, fmt.Sprintf("coalesce(%s #> '{%s}', 'null')", value, path))
}

// sqlFolded returns a value without its case, if a field ignores that.
func sqlFolded(field, value string) string {
	if strings.HasSuffix(field, nocase) {
		return "folded(" + value + ")"
	}
	return value
}

// sqlTerm returns the expression by which a jsonb value of a field is ordered.
func sqlTerm(field, value string) string {
	if field == timeField {
		return fmt.Sprintf("(%s #>> '{}')::timestamptz", value)
	}
	return fmt.Sprintf("term_of(%s)", value)
}

// sqlValues returns a table with a field of some value, or with that of each element.
func sqlValues(value, field string) string {
	array, inner, isArray := strings.Cut(field, "[]")
	if !isArray {
		return fmt.Sprintf("(SELECT %s)", sqlField(value, field))
	}
	return fmt.Sprintf("(SELECT %s FROM jsonb_path_query(%s, 'strict $[*]', silent => true) AS es(e))",
		sqlField("e", inner), sqlField(value, array))
}

// sqlTextTests has the operators that test the text v for the text o.
var sqlTextTests = map[string]string{
	"starts_with": `starts_with(v #>> '{}', o #>> '{}')`,
	"ends_with":   `starts_with(reverse(v #>> '{}'), reverse(o #>> '{}'))`,
	"contains":    `strpos(v #>> '{}', o #>> '{}') > 0`,
}

func sqlCondition(value, field, operator, operand string) string {
	switch operator {
	case "!=":
		return "NOT " + sqlCondition(value, field, "=", operand)
	case "not_in":
		return "NOT " + sqlCondition(value, field, "in", operand)
	case "in":
		operator = "="
	default:
		operand = "[" + operand + "]"
	}

	test := fmt.Sprintf("%s %s %s", sqlTerm(field, "v"), operator, sqlTerm(field, "o"))
	switch {
	case sqlTextTests[operator] != "":
		test = sqlTextTests[operator]
	case operator == "=" && field != timeField:
		test = "v = o"
	}
	operands := fmt.Sprintf("(SELECT %s FROM jsonb_array_elements('%s') AS given(g))", sqlFolded(field, "g"), operand)
	return fmt.Sprintf("EXISTS (SELECT FROM %s AS vs(v), %s AS os(o) WHERE jsonb_typeof(v) = jsonb_typeof(o) AND %s)",
		sqlValues(value, field), operands, test)
}
