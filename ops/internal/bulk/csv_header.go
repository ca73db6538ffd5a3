package bulk

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord/textfile"
	"github.com/pairdb/coordinator/ops/internal/human"
)

// csvHeader is the row that names the columns of a CSV file. It also shows how the file separates its cells and rows.
type csvHeader struct {
	names     []string // names has "" for a column without a name.
	syntax    syntax
	hasCR     bool // hasCR is set if the header ends with CRLF or CR.
	quoted    int  // quoted counts the names in quotes.
	line      int  // line is where the header begins.
	end       int  // end is the offset of the first byte after the header.
	belowRows bool // belowRows is set if more than titles precede the header.
}

// findHeader returns the first row that has the key's fields, when it is cut at commas, semicolons or tabs.
func findHeader(head string, opts LoadOptions) (*csvHeader, error) {
	wanted := keyColumns(opts)
	var found *csvHeader
	for _, separator := range []byte(",;\t") {
		h := searchHeader(head, separator, wanted)
		if h != nil && (found == nil || h.line < found.line) {
			found = h
		}
	}

	if found == nil {
		first := strings.TrimSpace(head)
		if end := strings.IndexAny(first, "\r\n"); end >= 0 {
			first = first[:end]
		}
		if !utf8.ValidString(first) {
			return nil, fmt.Errorf("the header is %w", textfile.ErrEncoding)
		}
		return nil, fmt.Errorf("no header has the columns %q of -key, between commas, semicolons or tabs; "+
			"the file begins with %.100q; COPY writes a header only with HEADER, and INTO OUTFILE never",
			wanted, first)
	}
	if err := found.check(); err != nil {
		return nil, fmt.Errorf("line %d: %w", found.line, err)
	}
	return found, nil
}

// keyColumns returns the columns from which the key is made. A field of the key may be a path into a cell with JSON.
func keyColumns(opts LoadOptions) []string {
	columns := slices.Clone(opts.Key.fields)
	for i, field := range columns {
		if first, _, _ := strings.Cut(field, "."); slices.Contains(opts.JSONCells, first) {
			columns[i] = first
		}
	}
	return columns
}

// searchHeader returns nil unless some row has all wanted columns.
func searchHeader(head string, separator byte, wanted []string) *csvHeader {
	s := syntax{separator: separator, spaced: separator != '\t', endsAtCR: true, quotes: true}
	widest := 0
	for start := 0; start < len(head); {
		r, _ := s.cut(head[start:], true, nil)
		h := &csvHeader{names: columnNames(r.cells), end: start + len(r.text)}
		fields := h.fields()
		if slices.ContainsFunc(wanted, func(name string) bool { return !slices.Contains(fields, name) }) {
			widest = max(widest, filled(r.cells))
			start = h.end
			continue
		}

		spaces := strings.Count(r.text, string(separator)+" ")
		s.spaced = s.spaced && len(h.names) > 1 && spaces >= len(h.names)-1
		// A program on Windows that converts its line breaks twice ends a line with CR, CR and LF.
		s.endsAtCR = strings.HasSuffix(r.text, "\r") && !strings.HasPrefix(head[h.end:], "\r\n")
		h.syntax = s
		h.hasCR = strings.Contains(r.text, "\r")
		h.line = 1 + s.lineBreaks(head[:start])
		for _, c := range r.cells[:len(h.names)] {
			if c.quoted {
				h.quoted++
			}
		}
		// A title has one cell. A wider row may be data, and so may any row of a file with one column.
		h.belowRows = widest > 1 || widest >= len(h.names)
		return h
	}
	return nil
}

// columnNames returns the names in the cells of a header, without the empty ones at the end.
func columnNames(cells []cell) []string {
	names := make([]string, len(cells))
	end := 0
	for i, c := range cells {
		names[i] = strings.Clone(columnName(c)) // A part of the text would keep its whole block in memory.
		if names[i] != "" {
			end = i + 1
		}
	}
	return names[:end]
}

func columnName(c cell) string {
	name, _ := syntax{}.decode(c) // Only an escape can fail.
	return strings.TrimSpace(strings.TrimPrefix(name, joinedMark))
}

// fields returns the field of each column. One without a name, such as the index of pandas or R, is named by its place.
func (h *csvHeader) fields() []string {
	fields := slices.Clone(h.names)
	for i, name := range fields {
		if name == "" {
			fields[i] = fmt.Sprint("column", i+1)
		}
	}
	return fields
}

// quotesAll reports whether the file's writer puts all text in quotes.
func (h *csvHeader) quotesAll() bool { return h.quoted == len(h.names) }

func (h *csvHeader) check() error {
	if h.belowRows {
		return errors.New("the header has rows above it that may be data; delete any title, or move the header up")
	}
	known := map[string]bool{}
	for _, field := range h.fields() {
		switch {
		case !utf8.ValidString(field):
			return fmt.Errorf("the header is %w", textfile.ErrEncoding)
		case known[field]:
			return fmt.Errorf("the header has the column %q twice, want once", field)
		}
		known[field] = true
	}
	return nil
}

// repeatedIn reports whether a row has the header's names, as where files were joined, and whether in the same order.
func (h *csvHeader) repeatedIn(r *row) (repeated, sameOrder bool) {
	if !slices.Contains(h.names, columnName(r.cells[0])) {
		return false, false
	}
	names := columnNames(r.cells)
	isMissing := func(name string) bool { return !slices.Contains(names, name) }
	return len(names) == len(h.names) && !slices.ContainsFunc(h.names, isMissing), slices.Equal(names, h.names)
}

// misfit returns the error for a row with too few or too many cells.
func (h *csvHeader) misfit(r *row) error {
	return fmt.Errorf("the row has %s, want %d as in the header; a cell with %q in it needs quotes",
		human.Count(int64(len(r.cells)), "cell"), len(h.names), h.syntax.separator)
}
