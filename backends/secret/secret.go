// Package secret keeps passwords out of logs and error messages.
package secret

import (
	"fmt"
	"io"
	"strconv"
)

// Value is a password, or a URL that may contain a password. A Value is printed and encoded as [redacted].
// The zero Value is empty and prints as nothing, so that "no password" differs from a hidden password.
type Value struct {
	// text is a pointer, because package fmt cannot call Format on an unexported field of another struct.
	// Package fmt then prints only the address.
	text *string
}

// Redacted is printed in the place of a secret.
const Redacted = "[redacted]"

// New returns a Value that hides s.
func New(s string) Value {
	if s == "" {
		return Value{}
	}
	return Value{&s}
}

// Reveal returns the hidden text, for the client that sends the text to a server.
func (s Value) Reveal() string {
	if s.text == nil {
		return ""
	}
	return *s.text
}

// Empty reports whether the value is empty.
func (s Value) Empty() bool { return s.text == nil }

func (s Value) String() string {
	if s.Empty() {
		return ""
	}
	return Redacted
}

// Format hides the value from all verbs.
func (s Value) Format(f fmt.State, verb rune) {
	text := s.String()
	if verb == 'q' || (verb == 'v' && f.Flag('#')) {
		text = strconv.Quote(text)
	}
	_, _ = io.WriteString(f, text)
}

// MarshalText hides the value from JSON and other text encodings.
func (s Value) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
