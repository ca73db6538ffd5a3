package bulk

import (
	"encoding/json/jsontext"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord/textfile"
)

// column turns the cells of one column into the members of documents.
type column struct {
	field   string
	member  []byte // member is the field as JSON, with its colon.
	inKey   bool
	unnamed bool
	// convert returns the JSON for a cell without its outer spaces. It is nil in a column of text.
	convert func(text string) ([]byte, error)
}

// columnsOf returns the columns of a header, with the types that the options give them.
func columnsOf(h *csvHeader, opts LoadOptions) ([]column, error) {
	fields := h.fields()
	columns := make([]column, len(fields))
	for i, field := range fields {
		name, _ := jsontext.AppendQuote(nil, field) // The header is valid UTF-8.
		columns[i] = column{
			field: field, member: append(name, ':'),
			inKey: slices.Contains(opts.Key.fields, field), unnamed: h.names[i] == "",
		}
	}

	number := pointNumber
	if opts.DecimalComma {
		number = commaNumber
	} else if h.syntax.separator == ';' {
		number = pointNumberBetweenSemicolons
	}
	flagOf := map[string]string{}
	for _, kind := range []struct {
		flag    string
		fields  []string
		convert func(string) ([]byte, error)
	}{
		{"-number", opts.Numbers, number},
		{"-boolean", opts.Booleans, boolean},
		{"-json-cell", opts.JSONCells, jsonCell},
	} {
		for _, field := range kind.fields {
			i := slices.Index(fields, field)
			if i < 0 {
				return nil, fmt.Errorf("the header has no column %q for %s, but only %q", field, kind.flag, fields)
			}
			if other := flagOf[field]; other != "" && other != kind.flag {
				return nil, fmt.Errorf("the column %q has both %s and %s, want one", field, other, kind.flag)
			}
			flagOf[field] = kind.flag
			columns[i].convert = kind.convert
		}
	}
	return columns, nil
}

// roundedNumber matches what a spreadsheet saves of a number with twelve or more digits.
var roundedNumber = regexp.MustCompile(`^\d[.,]\d+E\+\d\d$`)

// appendMember appends the member for a cell's text, and a comma. A blank cell has one only in a named column of text.
func (c *column) appendMember(document []byte, text string) ([]byte, error) {
	trimmed := strings.TrimSpace(text)
	switch {
	case trimmed == "" && (c.convert != nil || c.unnamed):
		return document, nil
	case !utf8.ValidString(text):
		return nil, fmt.Errorf("the column %q: %w", c.field, textfile.ErrEncoding)
	case c.inKey && roundedNumber.MatchString(text):
		return nil, fmt.Errorf("the column %q of -key has %.40s, which a spreadsheet has rounded; "+
			"format the column as text, and export the original again", c.field, text)
	}

	document = append(document, c.member...)
	if c.convert == nil {
		document, _ = jsontext.AppendQuote(document, text) // The text is valid UTF-8.
		return append(document, ','), nil
	}
	value, err := c.convert(trimmed)
	if err != nil {
		return nil, fmt.Errorf("the column %q: %w", c.field, err)
	}
	return append(append(document, value...), ','), nil
}

// pointNumber keeps all digits.
func pointNumber(text string) ([]byte, error) {
	if number := []byte(text); isNumber(number) {
		return number, nil
	}
	advice := ""
	if _, err := commaNumber(text); err == nil {
		advice = "; if the comma is the decimal sign, add -decimal-comma"
	}
	return nil, fmt.Errorf("%.40q is no number like -1234.5; "+
		"want a decimal point, and no grouping, unit or leading zero%s", text, advice)
}

// groupedThousands matches a number whose point may separate thousands.
var groupedThousands = regexp.MustCompile(`^-?[1-9]\d{0,2}\.\d{3}$`)

// pointNumberBetweenSemicolons is wary, because spreadsheets write semicolons where the decimal sign is a comma.
func pointNumberBetweenSemicolons(text string) ([]byte, error) {
	if groupedThousands.MatchString(text) {
		return nil, fmt.Errorf("%s can be a fraction or thousands in a file with semicolons; "+
			"for thousands, add -decimal-comma; for a fraction, save the file with commas between the cells", text)
	}
	return pointNumber(text)
}

var (
	groupSign     = regexp.MustCompile(`[.\pZ]`)
	groupedDigits = regexp.MustCompile(`^-?[1-9]\d{0,2}([.\pZ]\d{3})+(,\d+)?$`)
)

// commaNumber reads a number with a decimal comma. Points or spaces may separate its thousands.
func commaNumber(text string) ([]byte, error) {
	digits := text
	if groupedDigits.MatchString(text) {
		digits = groupSign.ReplaceAllString(text, "")
	}
	number := []byte(strings.Replace(digits, ",", ".", 1))
	if strings.Contains(digits, ".") || !isNumber(number) {
		return nil, fmt.Errorf("%.40q is no number like -1234,5 or -1.234,5; "+
			"with -decimal-comma, want no decimal point, unit or leading zero", text)
	}
	return number, nil
}

// boolean reads the spellings of spreadsheets, Postgres and MySQL.
func boolean(text string) ([]byte, error) {
	word := strings.ToLower(text)
	isTrue := slices.Contains([]string{"true", "t", "yes", "y", "1"}, word)
	if !isTrue && !slices.Contains([]string{"false", "f", "no", "n", "0"}, word) {
		return nil, fmt.Errorf("%.40q is no boolean; want true or false, t or f, yes or no, y or n, 1 or 0", text)
	}
	return strconv.AppendBool(nil, isTrue), nil
}

// jsonCell reads any JSON value, as a file of documents would have it.
func jsonCell(text string) ([]byte, error) {
	value := jsontext.Value(text)
	if err := compact(&value); err != nil {
		return nil, fmt.Errorf("%.40q is %w; text needs quotes, and an array of Postgres needs to_json", text, err)
	}
	return unwrapMongo(value)
}
