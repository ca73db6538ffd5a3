package bulk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// blockBytes is how much of a table is read at once, and so how far its dialect looks ahead.
const blockBytes = 1 << 20

// totalsLabel matches the first cell of the row of totals with which a spreadsheet ends.
var totalsLabel = regexp.MustCompile(`(?i)^\s*((grand )?totals?|sum):?\s*$`)

var errTotals = errors.New("the last row looks like one of totals; delete it, or if it is data, move it up")

// readCSV streams the rows of a CSV file as JSON objects.
func readCSV(input io.Reader, opts LoadOptions, sink recordSink) error {
	t, err := openCSV(input, opts)
	if err != nil {
		return err
	}

	var totals *Entry // totals is a row that looks like one of totals. It is data only if another row follows.
	for {
		line, err := t.next()
		switch {
		case errors.Is(err, io.EOF) && totals != nil:
			return sink(totals.line, Entry{}, errTotals)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}

		if totals != nil {
			if err := sink(totals.line, *totals, nil); err != nil {
				return err
			}
			totals = nil
		}
		e, fault := t.entry(line)
		if fault == nil && totalsLabel.MatchString(t.row.cells[0].text) {
			e.line = line
			totals = new(e)
		} else if err := sink(line, e, fault); err != nil {
			return err
		}
	}
}

// csvTable reads the rows below a header.
type csvTable struct {
	input  io.Reader
	unread string // unread is the rest of the latest block.
	last   bool   // last is set if the input ends with that block.
	line   int    // line is where unread begins.
	row    row    // row is the latest row.

	header  *csvHeader
	dialect *dialect
	columns []column
	key     *KeyTemplate
}

func openCSV(input io.Reader, opts LoadOptions) (t *csvTable, err error) {
	t = &csvTable{input: input, line: 1, key: opts.Key}
	if err := t.readBlock(); err != nil {
		return nil, err
	}
	if t.header, err = findHeader(t.unread[:min(len(t.unread), headBytes)], opts); err != nil {
		return nil, err
	}
	if t.columns, err = columnsOf(t.header, opts); err != nil {
		return nil, fmt.Errorf("line %d: %w", t.header.line, err)
	}

	t.skip(t.header.end)
	t.dialect = newDialect(t.header, opts.warn)
	t.dialect.learn(t.unread, t.last)
	return t, nil
}

// readBlock extends the unread text. It at least doubles a long row, which is cut again after each block.
func (t *csvTable) readBlock() error {
	if len(t.unread) > MaxLineBytes {
		return fmt.Errorf("line %d: the row is %w; is a quote missing?", t.line, errLineTooLong)
	}
	more := min(max(blockBytes, len(t.unread)), MaxLineBytes+blockBytes-len(t.unread))
	var block strings.Builder
	block.Grow(len(t.unread) + more)
	block.WriteString(t.unread)
	_, err := io.CopyN(&block, t.input, int64(more))
	t.unread = block.String()
	t.last = errors.Is(err, io.EOF)
	if err != nil && !t.last {
		return fmt.Errorf("read the rows from line %d on: %w", t.line, err)
	}
	return nil
}

func (t *csvTable) skip(n int) {
	t.line += t.header.syntax.lineBreaks(t.unread[:n])
	t.unread = t.unread[n:]
}

// next reads the next row with data, and returns the line where it begins. At the end, the error is io.EOF.
func (t *csvTable) next() (line int, _ error) {
	const rest = "so the rest of the file is not loaded"
	for t.unread != "" || !t.last {
		var complete bool
		t.row, complete = t.dialect.syntax().cut(t.unread, t.last, t.row.cells)
		if !complete {
			if err := t.readBlock(); err != nil {
				return 0, err
			}
			t.dialect.learn(t.unread, t.last)
			continue
		}

		line = t.line
		t.skip(len(t.row.text))
		switch repeated, sameOrder := t.header.repeatedIn(&t.row); {
		case t.row.broken:
			// The next lines may be the rest of this cell, and must not pass for rows.
			return 0, fmt.Errorf(`line %d: extraneous or missing " in a quoted cell, %s; `+
				"want a quote at the cell's end, and those within doubled", line, rest)
		case repeated && !sameOrder:
			return 0, fmt.Errorf("line %d: another header has the columns in another order, %s; "+
				"load each table from a file of its own", line, rest)
		case !repeated && !t.row.isBlank():
			return line, nil
		}
	}
	return 0, io.EOF
}

// entry returns the latest row as a JSON object with its key. The fields have the order of the columns.
func (t *csvTable) entry(line int) (Entry, error) {
	if err := t.dialect.checkRow(&t.row, line); err != nil {
		return Entry{}, err
	}

	document := append(make([]byte, 0, len(t.row.text)+16*len(t.columns)), '{')
	for i := range t.columns {
		c := &t.columns[i]
		text, isNull, err := t.dialect.text(t.row.cells[i], c.convert != nil, line)
		if err != nil {
			return Entry{}, fmt.Errorf("the column %q: %w", c.field, err)
		}
		if isNull {
			continue
		}
		if document, err = c.appendMember(document, text); err != nil {
			return Entry{}, err
		}
	}
	return t.key.entry(append(bytes.TrimSuffix(document, []byte(",")), '}'))
}
