package bulk

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"
)

// MaxLineBytes limits a line of JSON. The largest value fits, in base64.
const MaxLineBytes = 16 << 20

// record is a line of a dump: a key and its value, as text if it is
// valid UTF-8, otherwise in base64.
type record struct {
	Key     string  `json:"key"`
	Value   *string `json:"value,omitempty"`
	Base64  *string `json:"value_base64,omitempty"`
	Expires int64   `json:"expires_at_ms,omitempty"` // Unix milliseconds; 0: never
}

// encodeRecord appends the line of an entry, without its tenant, including the newline.
func encodeRecord(dst *bytes.Buffer, e Entry) error {
	r := record{Key: e.Key, Expires: e.Expires}
	if utf8.Valid(e.Value) {
		text := string(e.Value)
		r.Value = &text
	} else {
		text := base64.StdEncoding.EncodeToString(e.Value)
		r.Base64 = &text
	}
	encoder := json.NewEncoder(dst)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(r)
}

// decodeRecord parses a line.
func decodeRecord(line []byte) (Entry, error) {
	if !utf8.Valid(line) {
		return Entry{}, errors.New("not valid UTF-8")
	}
	var r record
	if err := json.Unmarshal(line, &r); err != nil {
		return Entry{}, fmt.Errorf("not a JSON record: %w", err)
	}
	switch {
	case r.Key == "":
		return Entry{}, errors.New(`"key" is missing or empty`)
	case (r.Value == nil) == (r.Base64 == nil):
		return Entry{}, errors.New(`need either "value" or "value_base64"`)
	case r.Expires < 0:
		return Entry{}, errors.New(`"expires_at_ms" is negative`)
	case r.Value != nil:
		return Entry{Key: r.Key, Value: []byte(*r.Value), Expires: r.Expires}, nil
	}
	value, err := base64.StdEncoding.DecodeString(*r.Base64)
	if err != nil {
		return Entry{}, fmt.Errorf(`"value_base64": %w`, err)
	}
	return Entry{Key: r.Key, Value: value, Expires: r.Expires}, nil
}

var errLineTooLong = fmt.Errorf("longer than %d bytes", MaxLineBytes)

// lines reads lines of limited length.
type lines struct {
	r      *bufio.Reader
	number int // of the last line read, starting at 1
}

// next returns a line without its newline. The caller owns it. A line that
// is too long is skipped, and the error is errLineTooLong. At the end the error is io.EOF.
func (l *lines) next() ([]byte, error) {
	l.number++
	var line []byte
	tooLong := false
	for {
		part, err := l.r.ReadSlice('\n')
		if tooLong = tooLong || len(line)+len(part) > MaxLineBytes+1; tooLong {
			line = nil
		} else {
			line = append(line, part...)
		}
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case err == nil, errors.Is(err, io.EOF) && (len(line) > 0 || tooLong):
			if tooLong {
				return nil, errLineTooLong
			}
			return bytes.TrimSpace(line), nil
		default:
			return nil, err
		}
	}
}
