package portion

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// cursor is how the next portion continues. The zero cursor is that of a call's first request.
type cursor struct {
	// number counts the earlier portions, and is 0 in all portions of a call that has begun before cluster version 9.
	// A coordinator of that version could neither read such a token, nor find the receipt of its portion.
	number int
	size   int // size is how many candidates to ask for.
	// A walk in the order of keys has at most one of afterKey and pageToken.
	byKey     bool
	afterKey  string
	pageToken string // pageToken is that of the query, whose page may end at a key that does not match.
}

// The token of a cursor has its size and a dot. For a walk in the order of keys, markKey or markPage follows. In front
// of all that, a numbered token has markNumber, the number and a dot. So clients know it by its first letter.
const (
	markNumber = "n"
	markKey    = "k"
	markPage   = "p"
)

func (c cursor) token() string {
	head := strconv.Itoa(c.size) + "."
	if c.number > 0 {
		head = markNumber + strconv.Itoa(c.number) + "." + head
	}
	switch {
	case c.pageToken != "":
		return head + markPage + c.pageToken
	case c.byKey:
		return head + markKey + base64.RawURLEncoding.EncodeToString([]byte(c.afterKey))
	}
	return head
}

var errMalformedToken = check.Invalid("page_token is malformed, want next_page_token of the previous portion")

func parseCursor(token string) (c cursor, _ error) {
	if token == "" {
		return c, nil
	}
	rest, isNumbered := strings.CutPrefix(token, markNumber)
	if isNumbered {
		c.number, rest = cutNumber(rest)
	}
	c.size, rest = cutNumber(rest)
	if (isNumbered && c.number < 1) || c.size < 1 || c.size > portionKeys {
		return cursor{}, errMalformedToken
	}
	if rest == "" {
		return c, nil
	}

	c.byKey = true
	if pageToken, ok := strings.CutPrefix(rest, markPage); ok && pageToken != "" {
		c.pageToken = pageToken
		return c, nil
	}
	encoded, ok := strings.CutPrefix(rest, markKey)
	key, err := base64.RawURLEncoding.DecodeString(encoded)
	if !ok || err != nil || len(key) > coord.MaxKeyBytes {
		return cursor{}, errMalformedToken
	}
	c.afterKey = string(key)
	return c, nil
}

// cutNumber returns the number before the first dot, or 0 if there is none, and the text after that dot.
func cutNumber(text string) (_ int, rest string) {
	digits, rest, ok := strings.Cut(text, ".")
	number, err := strconv.Atoi(digits)
	if !ok || err != nil {
		return 0, ""
	}
	return number, rest
}

// receiptName returns the name under which the portion of a call with an idempotency key is remembered.
func (c cursor) receiptName(idempotencyKey string) string {
	if idempotencyKey == "" || c.number == 0 {
		return idempotencyKey
	}
	// With a printable separator, the name could be the key that somebody has chosen for another call.
	name := idempotencyKey + "\x1f" + strconv.Itoa(c.number)
	if len(name) > coord.MaxIDBytes {
		return fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
	}
	return name
}

// tokenOf returns the token of the portion that follows the request's own.
func (c *change) tokenOf(next cursor) string {
	next.number = 0
	if c.from.number > 0 || (c.isFirst() && c.upgraded) {
		next.number = c.from.number + 1
	}
	return next.token()
}
