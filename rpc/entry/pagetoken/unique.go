package pagetoken

import (
	"encoding/base64"
	"encoding/json"

	"github.com/pairdb/coordinator/coord"
)

// maxUniqueToken is above the length of a token with two entries and a key, which are each in base64 twice.
const maxUniqueToken = 8 * maxPageToken

// ForUnique returns the page token that continues the declaration of a unique index, or "" at the end (next is nil).
func ForUnique(next *coord.UniqueCursor) string {
	if next == nil {
		return ""
	}
	text, _ := json.Marshal(next) // A cursor has nothing that cannot be encoded.
	return base64.RawURLEncoding.EncodeToString(append([]byte{tokenUnique}, text...))
}

// ParseUnique is the inverse of ForUnique.
func ParseUnique(token string) (*coord.UniqueCursor, error) {
	if token == "" {
		return nil, nil
	}
	if len(token) > maxUniqueToken {
		return nil, errPageToken
	}
	after := new(coord.UniqueCursor)
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) == 0 || raw[0] != tokenUnique || json.Unmarshal(raw[1:], after) != nil {
		return nil, errPageToken
	}
	return after, nil
}
