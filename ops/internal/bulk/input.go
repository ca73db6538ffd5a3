package bulk

import (
	"bufio"
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord/textfile"
)

// headBytes is how much of a file's beginning may decide how the file is read.
const headBytes = 64 << 10

// joinedMark is the byte order mark that stays at the beginning of a line where two files were joined.
const joinedMark = "\uFEFF"

// recordSink receives the records of a file: the line where one begins, and its entry or what is wrong with it.
// An error of the sink ends the reading.
type recordSink func(line int, e Entry, fault error) error

// readRecords streams a file in any format of load. The error is about the file as a whole, or is that of the sink.
func readRecords(input io.Reader, opts LoadOptions, sink recordSink) error {
	text := bufio.NewReaderSize(textfile.NewReader(input), headBytes)
	if err := checkIsText(text); err != nil {
		return err
	}
	if opts.Key != nil && opts.CSV {
		return readCSV(text, opts, sink)
	}

	first, blank, err := firstLine(text)
	if err != nil {
		return err
	}
	whole := io.MultiReader(bytes.NewReader(first), text)
	start := bytes.TrimSpace(first)
	if len(start) == 0 {
		return nil
	}
	if err := checkBeginning(start, opts.Key != nil); err != nil {
		return err
	}

	// In JSON Lines, a damaged line fails alone. Any other layout has no place at which to go on.
	isLines := start[0] == '{' && (len(first) == headBytes || jsontext.Value(start).IsValid(lenient()))
	endsAtCR := bytes.Contains(start, []byte("}\r{"))
	switch {
	case opts.Key == nil && endsAtCR:
		return errors.New("the lines end with CR alone; save the file with LF or CRLF")
	case opts.Key == nil:
		return readLines(whole, blank, decodeRecord, sink)
	case isLines && !endsAtCR:
		return readLines(whole, blank, opts.Key.decodeDocument, sink)
	}
	return readDocuments(whole, blank, opts.Key, sink)
}

// checkIsText refuses the files for which advice about JSON or CSV would mislead.
func checkIsText(text *bufio.Reader) error {
	const zipSignature = "PK\x03\x04"
	head, _ := text.Peek(len(zipSignature)) // The next read meets an error again.
	if string(head) == zipSignature {
		return errors.New("the file is a workbook or a ZIP archive; save the sheet as CSV in UTF-8, or unpack it")
	}
	if err := textfile.CheckBeginning(head); err != nil {
		return fmt.Errorf("the file is %w", err)
	}
	return nil
}

// firstLine reads the first line that is not blank, or its first headBytes, and counts the lines before it.
func firstLine(text *bufio.Reader) (line []byte, blank int, err error) {
	for {
		line, err = text.ReadSlice('\n')
		switch {
		case err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull):
			return nil, 0, fmt.Errorf("read line %d: %w", blank+1, err)
		case len(bytes.TrimSpace(line)) > 0, errors.Is(err, io.EOF):
			return slices.Clone(line), blank, nil
		case err == nil:
			blank++
		}
	}
}

// checkBeginning refuses a file in another format than the flags say, of which every line would fail.
func checkBeginning(line []byte, documents bool) error {
	const example = "-key 'user/{id}'"
	switch {
	case line[0] != '{' && line[0] != '[' && !utf8.Valid(line):
		return fmt.Errorf("the file is compressed or binary, or %w", textfile.ErrEncoding)
	case documents && line[0] != '{' && line[0] != '[':
		return errors.New("the file begins with neither a JSON object nor an array; for CSV, add -format csv")
	case documents:
		return nil
	case line[0] == '[':
		return errors.New("the file is a JSON array; to load its documents, add a flag such as " + example)
	case line[0] != '{':
		return errors.New("the file is not JSON; to load the rows of CSV, add flags such as -format csv " + example)
	case len(line) == 1:
		return errors.New("the file's JSON spans lines, want one record in each; " +
			"to load documents, add a flag such as " + example)
	}
	return nil
}

// readLines decodes each line that is not blank. The lines before the input are counted as skipped.
func readLines(text io.Reader, skipped int, decode func([]byte) (Entry, error), sink recordSink) error {
	input := &lines{r: bufio.NewReaderSize(text, headBytes), number: skipped}
	for {
		var e Entry
		line, fault := input.next()
		line = bytes.TrimPrefix(line, []byte(joinedMark))
		switch {
		case errors.Is(fault, io.EOF):
			return nil
		case errors.Is(fault, errLineTooLong):
		case fault != nil:
			return fmt.Errorf("read line %d: %w", input.number, fault)
		case len(line) == 0:
			continue
		default:
			e, fault = decode(line)
		}
		if err := sink(input.number, e, fault); err != nil {
			return err
		}
	}
}

// boundedReader feeds a parser that holds one record in memory. It fails once a record exceeds MaxLineBytes, because a
// missing quote would otherwise make one record of the whole file.
type boundedReader struct {
	r        io.Reader
	inRecord int // inRecord counts the bytes since the last record. The parser's user resets it.
	newlines int // newlines counts those of all bytes that were read.
}

func (b *boundedReader) Read(p []byte) (int, error) {
	if b.inRecord > MaxLineBytes {
		return 0, errLineTooLong
	}
	n, err := b.r.Read(p[:min(len(p), 4<<10)]) // The parser must not get far ahead of its record.
	b.inRecord += n
	b.newlines += countNewlines(p[:n])
	return n, err
}

func countNewlines(text []byte) int { return bytes.Count(text, []byte("\n")) }
