package bulk

import (
	"fmt"
	"strings"
)

// syntax says how the text of a table is cut into rows and cells. Package encoding/csv cannot do that here: it changes
// the line breaks in a cell, does not tell "" from an empty cell, and knows neither backslashes nor CR as a line's end.
type syntax struct {
	separator byte
	spaced    bool // spaced is set if the spaces after a separator belong to no cell.
	endsAtCR  bool // endsAtCR is set if CR alone ends a line. Otherwise it is data, as MySQL writes it.
	quotes    bool // quotes is set if a quote at the beginning of a cell encloses it, as in RFC 4180.
	escapes   bool // escapes is set if a backslash changes the meaning of the next character.
}

// cell is a cell as the file has it, but without the quotes that enclose it.
type cell struct {
	text   string
	quoted bool
}

// row is a row of a table. It has at least one cell.
type row struct {
	cells []cell
	text  string // text is the row as the file has it, with its line break.
	// broken is set if a quote is not closed at the end of a cell. The row is then cut as if quotes meant nothing.
	broken bool
}

// cut returns the first row of a text, in the memory of spare. Unless the text is the last of its file, the row may be
// incomplete.
func (s syntax) cut(text string, last bool, spare []cell) (r row, complete bool) {
	r.cells = spare[:0]
	for at := 0; ; at++ {
		if s.spaced {
			at = len(text) - len(strings.TrimLeft(text[at:], " \t"))
		}
		var c cell
		closed := true
		if s.quotes && strings.HasPrefix(text[at:], `"`) {
			closing := s.closingQuote(text, at+1)
			c = cell{text: text[at+1 : closing], quoted: true}
			closed = closing < len(text)
			at = min(closing+1, len(text))
		}

		end := s.cellEnd(text, at)
		if end >= len(text)-1 && !last { // The last byte may be the first half of CRLF.
			return row{}, false
		}
		rest := text[at:end]
		endsRow := end == len(text) || text[end] != s.separator
		if endsRow {
			rest = strings.TrimRight(rest, "\r")
		}
		if !c.quoted {
			c.text = rest
		} else if !closed || rest != "" {
			s.quotes = false
			r, complete = s.cut(text, last, r.cells)
			r.broken = true
			return r, complete
		}

		r.cells = append(r.cells, c)
		at = end
		if endsRow {
			if strings.HasPrefix(text[end:], "\r\n") {
				end++
			}
			r.text = text[:min(end+1, len(text))]
			return r, true
		}
	}
}

// closingQuote returns the offset of the quote that ends a cell, or the length of the text.
func (s syntax) closingQuote(text string, at int) int {
	for ; at < len(text); at++ {
		switch {
		case text[at] == '\\' && s.escapes, strings.HasPrefix(text[at:], `""`):
			at++
		case text[at] == '"':
			return at
		}
	}
	return len(text)
}

// cellEnd returns the offset of the next separator or line break, or the length of the text.
func (s syntax) cellEnd(text string, at int) int {
	for ; at < len(text); at++ {
		switch c := text[at]; {
		case c == s.separator, c == '\n', c == '\r' && s.endsAtCR:
			return at
		case c == '\\' && s.escapes:
			at++
		}
	}
	return len(text)
}

// lineBreaks counts those of a text.
func (s syntax) lineBreaks(text string) int {
	n := strings.Count(text, "\n")
	if s.endsAtCR {
		n += strings.Count(text, "\r") - strings.Count(text, "\r\n")
	}
	return n
}

// decode returns the text for which a cell stands.
func (s syntax) decode(c cell) (string, error) {
	if !s.escapes || !strings.Contains(c.text, `\`) {
		if c.quoted {
			return strings.ReplaceAll(c.text, `""`, `"`), nil
		}
		return c.text, nil
	}

	text := make([]byte, 0, len(c.text))
	for i := 0; i < len(c.text); i++ {
		char := c.text[i]
		switch {
		case char == '"' && c.quoted:
			i++
		case char == '\\':
			var known bool
			char, known = s.unescape(c.text[i+1:])
			if !known {
				return "", fmt.Errorf("%.2q is no escape of Postgres or MySQL, "+
					"whereas other rows have their escapes; want two backslashes for one", c.text[i:])
			}
			i++
		}
		text = append(text, char)
	}
	return string(text), nil
}

// unescape returns the character for the text after a backslash. It knows only the escapes that Postgres's COPY,
// mysql --batch and MySQL's INTO OUTFILE write, so that any other shows a file in which backslashes are text.
func (s syntax) unescape(after string) (char byte, known bool) {
	if after == "" {
		return 0, false
	}
	switch char = after[0]; char {
	case '\\', '\n', '\r', s.separator:
		return char, true
	case '0':
		return 0, true
	case '"':
		return char, s.quotes
	}
	// Of these programs, only INTO OUTFILE has quotes, and it has no letters.
	if i := strings.IndexByte("bfnrtv", char); i >= 0 && !s.quotes {
		return "\b\f\n\r\t\v"[i], true
	}
	return 0, false
}

// isBlank reports whether a row has no data. A dump of Postgres ends its rows with a backslash and a dot.
func (r *row) isBlank() bool {
	return filled(r.cells) == 0 || (len(r.cells) == 1 && r.cells[0] == cell{text: `\.`})
}

// fits reports whether a row has a cell for each column, and nothing after them.
func (r *row) fits(columns int) bool {
	return len(r.cells) >= columns && filled(r.cells[columns:]) == 0
}

// joinsRows reports whether quotes join several lines, of which the first and the last have a cell for each column.
// Two stray quotes look like that.
func (s syntax) joinsRows(r *row, columns int) bool {
	text := strings.TrimRight(r.text, "\r\n")
	if !s.quotes || columns == 1 || s.lineBreaks(text) == 0 {
		return false
	}
	fits := func(line string) bool {
		separators := strings.Count(line, string(s.separator))
		// Prose has any number of commas, but hardly tabs.
		return separators == columns-1 || (separators >= columns && s.separator == '\t')
	}
	return fits(text[:strings.IndexAny(text, "\r\n")]) && fits(text[strings.LastIndexAny(text, "\r\n"):])
}

// filled counts the cells that are not blank.
func filled(cells []cell) (n int) {
	for _, c := range cells {
		if strings.TrimSpace(c.text) != "" {
			n++
		}
	}
	return n
}
