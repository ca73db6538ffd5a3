package resp

import (
	"bytes"
	"encoding/hex"
	"errors"
)

// ErrForeign means that the client speaks HTTP or TLS. A web page can send such a request to
// any port, and the lines of the request's body must not run as commands.
var ErrForeign = errors.New("this port expects the Redis protocol, not HTTP or a TLS handshake")

var errQuotes = errors.New("unbalanced quotes in request")

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// inline splits a command in plain text into arguments, as Redis does.
func inline(line []byte) (args [][]byte, err error) {
	if isHTTP(line) {
		return nil, ErrForeign
	}
	for {
		line = bytes.TrimLeft(line, " \t\n\v\f\r")
		if len(line) == 0 {
			return args, nil
		}
		var word []byte
		if word, line, err = firstWord(line); err != nil {
			return nil, err
		}
		args = append(args, word)
	}
}

// isHTTP recognises an HTTP request line, and the Host header that every browser sends.
func isHTTP(line []byte) bool {
	first, rest, _ := bytes.Cut(line, []byte(" "))
	target, version, _ := bytes.Cut(rest, []byte(" "))
	return bytes.EqualFold(first, []byte("host:")) || bytes.EqualFold(first, []byte("post")) ||
		(bytes.HasPrefix(target, []byte("/")) && bytes.HasPrefix(version, []byte("HTTP/1.")))
}

func isSpace(c byte) bool { return c == ' ' || (c >= '\t' && c <= '\r') }

// firstWord returns the argument at the start of a line.
// A quote may open anywhere; the closing quote ends the argument.
func firstWord(line []byte) (word, rest []byte, err error) {
	word = []byte{}
	for ; len(line) > 0 && !isSpace(line[0]); line = line[1:] {
		if line[0] == '"' || line[0] == '\'' {
			return appendQuoted(word, line[1:], line[0])
		}
		word = append(word, line[0])
	}
	return word, line, nil
}

// appendQuoted appends text up to the closing quote. Single quotes have only one escape, \'.
func appendQuoted(word, text []byte, quote byte) (_, rest []byte, err error) {
	for len(text) > 0 {
		c := text[0]
		size := 1
		switch {
		case c == quote && len(text) > 1 && !isSpace(text[1]):
			return nil, nil, errQuotes
		case c == quote:
			return word, text[1:], nil
		case c == '\\' && len(text) > 1 && (quote == '"' || text[1] == quote):
			c, size = unescape(text)
		}
		word = append(word, c)
		text = text[size:]
	}
	return nil, nil, errQuotes
}

// unescape decodes the escape sequence at the start of text, which has at least two bytes.
// Size is the sequence's length.
func unescape(text []byte) (c byte, size int) {
	var decoded [1]byte
	if len(text) >= 4 && text[1] == 'x' {
		if _, err := hex.Decode(decoded[:], text[2:4]); err == nil {
			return decoded[0], 4
		}
	}
	if at := bytes.IndexByte([]byte("nrtba"), text[1]); at >= 0 {
		return "\n\r\t\b\a"[at], 2
	}
	return text[1], 2
}
