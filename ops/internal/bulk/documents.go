package bulk

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord/textfile"
)

// lenient lets a parser find the end of a document that decodeDocument will refuse, so that it fails alone.
func lenient() jsontext.Options {
	return json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// readDocuments streams JSON objects in any layout: in an array, or one after another.
// The lines before the input are counted as skipped.
func readDocuments(text io.Reader, skipped int, key *KeyTemplate, sink recordSink) error {
	input := &boundedReader{r: text, newlines: skipped}
	parser := jsontext.NewDecoder(input, lenient())
	for {
		var document jsontext.Value
		var err error
		if next := parser.PeekKind(); next == ']' || (next == '[' && parser.StackDepth() == 0) {
			_, err = parser.ReadToken()
		} else {
			document, err = parser.ReadValue()
		}
		unread := parser.UnreadBuffer()
		line := 1 + input.newlines - countNewlines(unread) - countNewlines(document)
		input.inRecord = 0

		if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
			before := min(max(int(syntax.ByteOffset-parser.InputOffset()), 0), len(unread))
			line += countNewlines(unread[:before])
			return fmt.Errorf("line %d: invalid JSON, so the rest of the file is not loaded: %w", line, syntax.Err)
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read the document at line %d: %w", line, err)
		case document == nil:
			continue
		}

		e, fault := key.decodeDocument(slices.Clone(document))
		if err := sink(line, e, fault); err != nil {
			return err
		}
	}
}

// decodeDocument returns the entry for a JSON object, and takes over its bytes. The value has no spaces between its
// tokens, so it is the same in every layout of the file.
func (t *KeyTemplate) decodeDocument(text []byte) (Entry, error) {
	if !utf8.Valid(text) {
		return Entry{}, textfile.ErrEncoding
	}
	document := jsontext.Value(text)
	if err := compact(&document); err != nil {
		return Entry{}, err
	}
	if document.Kind() != '{' {
		return Entry{}, fmt.Errorf("the document is %.40s, want a JSON object", document)
	}

	plain, err := unwrapMongo(document)
	if err != nil {
		return Entry{}, err
	}
	return t.entry(plain)
}

// compact checks a JSON value, and removes the spaces between its tokens.
func compact(value *jsontext.Value) error {
	if err := value.Compact(jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false)); err != nil {
		return fmt.Errorf("invalid JSON: %.200w", err)
	}
	return nil
}
