package bulk

import (
	"regexp"
	"strings"
)

// The words that databases write for null.
const (
	nullMark = `\N`   // nullMark is that of Postgres's COPY and MySQL's INTO OUTFILE.
	nullWord = "NULL" // nullWord is that of mysql --batch.
)

// signs is a set of things in a table that show which kind of program has written it.
type signs uint

const (
	leadingQuote signs = 1 << iota // A cell begins with a quote.
	doubledQuote                   // A quoted cell is empty or has two quotes in a row.
	bareQuote                      // A cell without enclosing quotes has a quote.
	quotedComma                    // A quoted cell has a comma, for which Excel quotes it even between tabs.
	bareComma                      // A cell without quotes has a comma.
	bareText                       // A cell without quotes is not empty.
	bareEmpty                      // A cell without quotes is empty.
	joinedRows                     // Quotes join lines that look like rows.

	backslash        // A cell other than nullMark has a backslash.
	bareBackslash    // Such a cell has no quotes.
	unknownEscape    // No database writes one of the backslashes.
	doubledBackslash // Two backslashes are where a path has only one.
	windowsPath      // A cell begins with a drive and one backslash.

	hasNullMark
	hasNullWord
)

// any reports whether the set has one of some signs.
func (s signs) any(of signs) bool { return s&of != 0 }

// survey is what a part of a table looks like in one syntax.
type survey struct {
	signs
	misfits int // misfits counts the rows with a broken quote, or with the wrong number of cells.
}

// survey reads the rows in a part of a table.
func (s syntax) survey(text string, last bool, columns int) (found survey) {
	var r row
	for rest := text; rest != ""; rest = rest[len(r.text):] {
		var complete bool
		r, complete = s.cut(rest, last, r.cells)
		if !complete {
			if len(rest) == len(text) { // No quote closes the first row.
				return survey{signs: leadingQuote, misfits: 1}
			}
			break
		}
		if r.isBlank() {
			continue
		}

		if r.broken || !r.fits(columns) {
			found.misfits++
		}
		if s.joinsRows(&r, columns) {
			found.signs |= joinedRows
		}
		for _, c := range r.cells[:min(len(r.cells), columns)] {
			found.signs |= c.signsOfQuotes() | s.signsOfEscapes(c)
		}
	}
	return found
}

func (c cell) signsOfQuotes() signs {
	hasQuote := strings.Contains(c.text, `"`)
	hasComma := strings.Contains(c.text, ",")
	if c.quoted {
		return leadingQuote | doubledQuote.when(c.text == "" || strings.Contains(c.text, `""`)) |
			quotedComma.when(hasComma)
	}
	return leadingQuote.when(strings.HasPrefix(c.text, `"`)) | bareQuote.when(hasQuote) | bareComma.when(hasComma) |
		bareText.when(c.text != "") | bareEmpty.when(c.text == "")
}

var (
	drivePath = regexp.MustCompile(`^[C-H]:\\[^\\]`)
	// escapedBackslash does not match the beginning of a path on a server, but it matches Postgres's bytea.
	escapedBackslash = regexp.MustCompile(`[^\\]\\\\|^\\\\x[0-9a-f]*$`)
)

func (s syntax) signsOfEscapes(c cell) signs {
	switch {
	case c == cell{text: nullMark}:
		return hasNullMark
	case c == cell{text: nullWord}:
		return hasNullWord
	case !strings.Contains(c.text, `\`):
		return 0
	case !s.escapes:
		return backslash
	}
	_, err := s.decode(c)
	return backslash | bareBackslash.when(!c.quoted) | unknownEscape.when(err != nil) |
		doubledBackslash.when(escapedBackslash.MatchString(c.text)) | windowsPath.when(drivePath.MatchString(c.text))
}

// when returns the signs if a condition holds, and otherwise none.
func (s signs) when(holds bool) signs {
	if holds {
		return s
	}
	return 0
}
