package bulk

import (
	"errors"
	"fmt"
	"strings"
)

// verdict says whether quotes or backslashes have a special meaning in a file.
type verdict int

const (
	undecided verdict = iota // A cell that depends on the verdict is refused.
	special
	literal
	likelySpecial // The first cell that depends on a likely verdict gets a warning.
	likelyLiteral
)

func (v verdict) isSpecial() bool { return v == special || v == likelySpecial }

// dialect finds out how a table spells its cells, which no file declares:
//
//	                                 quotes      backslashes  null
//	spreadsheets, COPY as csv        enclose     are text     an empty cell
//	COPY as text, INTO OUTFILE       are text    escape       \N
//	INTO OUTFILE with ENCLOSED BY    enclose     escape       \N
//	mysql --batch                    are text    escape       NULL
//
// Each verdict is made in the first block of the file that needs it and allows it, and then stays. A reading wins if
// more rows fit the header. If equally many do, the signs of all blocks so far decide.
type dialect struct {
	header          *csvHeader
	quotes, escapes verdict
	seen            signs
	emptyNull       int // emptyNull is the first line with an empty cell that was taken for null, or 0.
	warn            func(line int, text string)
	warned          map[string]bool
}

func newDialect(h *csvHeader, warn func(line int, text string)) *dialect {
	d := &dialect{header: h, warn: warn, warned: map[string]bool{}}
	if h.syntax.separator != '\t' || h.quoted > 0 {
		d.quotes = special
	}
	return d
}

// syntax returns the syntax in which the rows are read.
func (d *dialect) syntax() syntax {
	s := d.header.syntax
	s.escapes = d.escapes == special
	s.quotes = d.quotes.isSpecial() || (d.quotes == undecided && !s.escapes)
	return s
}

// learn looks at a block of the file before its rows are read.
func (d *dialect) learn(block string, last bool) {
	look := func(quotes, escapes bool) survey {
		s := d.header.syntax
		s.quotes = quotes
		s.escapes = escapes
		return s.survey(block, last, len(d.header.names))
	}
	asksQuotes := d.quotes == undecided && strings.Contains(block, `"`)
	asksEscapes := d.escapes == undecided && strings.Contains(block, `\`)
	asksNull := !d.seen.any(hasNullMark) && (strings.Contains(block, nullMark) || strings.Contains(block, nullWord))

	if asksQuotes {
		// INTO OUTFILE continues a row on the next line, which must not count against a file without quotes.
		plain := look(false, false)
		escaped := look(false, true)
		plain.misfits = min(plain.misfits, escaped.misfits)
		d.seen |= plain.signs & (hasNullMark | hasNullWord)
		d.quotes = d.judgeQuotes(look(true, false), plain)
	}
	if !asksEscapes && !asksNull {
		return
	}
	plain := look(d.quotes.isSpecial(), d.escapes == special)
	d.seen |= plain.signs & (hasNullMark | hasNullWord | bareEmpty)
	if asksEscapes && plain.any(backslash) {
		d.escapes = d.judgeEscapes(look(d.quotes.isSpecial(), true), plain)
	}
}

// judgeQuotes compares the readings of a block with tabs.
func (d *dialect) judgeQuotes(quoted, plain survey) verdict {
	d.seen |= quoted.signs & (bareQuote | bareComma)
	ofDatabase := d.seen.any(hasNullMark) || d.escapes == special
	switch {
	case !quoted.any(leadingQuote):
		return undecided
	case quoted.misfits > plain.misfits:
		return literal
	case quoted.misfits < plain.misfits && (!quoted.any(joinedRows) || quoted.any(doubledQuote)):
		return special
	case d.seen.any(bareQuote), ofDatabase && !quoted.any(doubledQuote):
		return literal
	case ofDatabase:
		return undecided
	case quoted.any(doubledQuote), !quoted.any(bareText):
		return special
	case quoted.any(joinedRows):
		return likelyLiteral
	case !quoted.any(quotedComma), d.seen.any(bareComma | hasNullWord):
		return undecided
	case d.header.hasCR: // Only Excel quotes a comma between tabs, and it ends its lines with CRLF or CR.
		return special
	}
	return likelySpecial
}

// judgeEscapes compares the readings of a block with backslashes.
func (d *dialect) judgeEscapes(escaped, plain survey) verdict {
	switch {
	case escaped.any(unknownEscape), escaped.misfits > plain.misfits:
		return literal
	case escaped.misfits < plain.misfits:
		return special
	case d.quotes.isSpecial():
		return d.judgeEscapesBesideQuotes(escaped)
	case d.seen.any(hasNullMark):
		return special
	case escaped.any(windowsPath):
		return literal
	case d.seen.any(hasNullWord), escaped.any(doubledBackslash):
		return special
	}
	return undecided
}

// judgeEscapesBesideQuotes never refuses a cell, because the block is valid by RFC 4180. With ENCLOSED BY, MySQL
// quotes all text, and doubles no quote.
func (d *dialect) judgeEscapesBesideQuotes(escaped survey) verdict {
	enclosed := !escaped.any(bareBackslash)
	switch {
	case escaped.any(doubledQuote) && !d.header.quotesAll():
		return literal
	case enclosed && d.seen.any(hasNullMark):
		return special
	case enclosed, d.seen.any(hasNullMark), escaped.any(doubledBackslash):
		return likelyLiteral
	}
	return literal
}

// null returns the word for null in the file, or "" if an empty cell stands for it.
func (d *dialect) null() string {
	switch {
	case d.seen.any(hasNullMark) && (d.mayHaveNullWord() || !d.seen.any(bareEmpty)):
		return nullMark
	case d.seen.any(hasNullWord) && d.mayHaveNullWord():
		return nullWord
	}
	return ""
}

// mayHaveNullWord is false for ordinary CSV, in which a word without quotes is text.
func (d *dialect) mayHaveNullWord() bool {
	return !d.quotes.isSpecial() || d.escapes == special || d.header.quotesAll()
}

// checkRow refuses a row whose cells are not certain to be those of the header.
func (d *dialect) checkRow(r *row, line int) error {
	s := d.syntax()
	columns := len(d.header.names)
	joinsRows := s.joinsRows(r, columns)
	if joinsRows && s.separator != '\t' { // RFC 4180 leaves no doubt, but a person may have typed the file.
		d.warnOnce(line, "quotes join lines that look like rows; if they are rows, put each cell with a quote "+
			"in quotes, and double those within")
	} else if joinsRows {
		return fmt.Errorf("quotes join the lines up to %d, which look like rows; if they are rows, put each cell "+
			"with a quote in quotes, and double those within; otherwise save the file with commas",
			line+s.lineBreaks(strings.TrimRight(r.text, "\r\n")))
	}
	if !r.fits(columns) {
		return d.header.misfit(r)
	}
	return nil
}

const adviceOnTabs = "export the table as CSV with commas, or as JSON"

// text returns the text of a cell, or that the cell is null. In a typed column, no word for null can be data.
func (d *dialect) text(c cell, typed bool, line int) (text string, isNull bool, err error) {
	s := d.syntax()
	switch {
	case c == cell{}:
		return "", d.isEmptyNull(line), nil
	case c == cell{text: nullMark}, c == cell{text: nullWord}:
		return c.text, typed || d.isNull(c.text, line), nil
	case c.quoted && d.quotes == undecided:
		return "", false, fmt.Errorf("the quotes around %.40q are text if a database has written the file, "+
			"but not if a spreadsheet has; %s", c.text, adviceOnTabs)
	case !c.quoted && s.separator != '\t' && !s.escapes && strings.Contains(c.text, `"`):
		return "", false, errors.New(`bare " in the cell; put the cell in quotes, and double those within`)
	case d.escapes == undecided && strings.Contains(c.text, `\`):
		return "", false, fmt.Errorf("the backslash in `%.40s` is an escape if a database has written the file, "+
			"but text if a spreadsheet has; %s", c.text, adviceOnTabs)
	}

	if d.quotes == likelySpecial && c.quoted {
		d.warnOnce(line, "the quotes around a cell are dropped, as a spreadsheet means them; "+
			"if a database has written the file, "+adviceOnTabs)
	}
	if d.quotes == likelyLiteral && strings.HasPrefix(c.text, `"`) {
		d.warnOnce(line, "the quote is taken for text, because the lines up to the next quote look like rows; "+
			"if they are one cell, "+adviceOnTabs)
	}
	if d.escapes == likelyLiteral && strings.Contains(c.text, `\`) {
		d.warnOnce(line, "backslashes are taken for text; if they are the escapes of MySQL's INTO OUTFILE, "+
			"export the table with tabs, or as JSON")
	}
	text, err = s.decode(c)
	return text, false, err
}

// isEmptyNull reports whether an empty cell is null in this file, as far as the file has been read.
func (d *dialect) isEmptyNull(line int) bool {
	isNull := !d.syntax().escapes && (d.quotes.isSpecial() || d.null() == "")
	if isNull && d.emptyNull == 0 {
		d.emptyNull = line
	}
	return isNull
}

// isNull reports whether nullMark or nullWord is null in this file, and warns if the file leaves that open.
func (d *dialect) isNull(word string, line int) bool {
	null := d.null()
	if word == null && d.emptyNull > 0 && !d.quotes.isSpecial() {
		d.warnOnce(d.emptyNull, fmt.Sprintf("empty cells were taken for missing fields, but the file turns out to "+
			"have %s for those; if they are empty texts, %s", word, adviceOnTabs))
	}
	switch {
	case d.header.quotesAll(), null == nullMark && d.mayHaveNullWord():
	case word == null:
		d.warnOnce(line, word+" is taken for a missing field, as MySQL means it; if it is text, export it in quotes")
	default:
		d.warnOnce(line, word+" is taken for text; if it means null, export an empty cell instead")
	}
	return word == null
}

func (d *dialect) warnOnce(line int, text string) {
	if !d.warned[text] {
		d.warned[text] = true
		d.warn(line, text)
	}
}
