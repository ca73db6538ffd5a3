package resp

import (
	"errors"
	"fmt"
	"testing"
)

func TestInline(t *testing.T) {
	for line, want := range map[string]string{
		"  SET\ta  b ":               `["SET" "a" "b"]`,
		`AUTH "a b" ''`:              `["AUTH" "a b" ""]`,
		`ECHO "\x41\n\"\\\xZ" 'a\n'`: `["ECHO" "A\n\"\\xZ" "a\\n"]`,
		`ECHO 'it\'s' a"b c"`:        `["ECHO" "it's" "ab c"]`,
		"GET /path":                  `["GET" "/path"]`,
	} {
		if args, err := inline([]byte(line)); err != nil || fmt.Sprintf("%q", args) != want {
			t.Errorf("%s: got %q and %v, want %s", line, args, err, want)
		}
	}
	for line, want := range map[string]error{
		`ECHO "a`: errQuotes, `ECHO 'a'b`: errQuotes, `ECHO "a\`: errQuotes,
		"POST / HTTP/1.1": ErrForeign, "GET /a?b HTTP/1.0": ErrForeign, "Host: localhost": ErrForeign,
	} {
		if _, err := inline([]byte(line)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", line, err, want)
		}
	}
}
