// Package spelling finds the keys that a person would take for the same one. An integer in a key has two spellings:
// user/1, as people type and load it, and user/=a1, as a client builds it from parts. They are different keys.
package spelling

import (
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/internal/keypart"
)

// maxMixed is the most integers whose spellings are mixed. Each doubles the number of keys.
const maxMixed = 3

// Others returns the keys that differ from one only in how they spell its integers. With more than maxMixed integers,
// it returns only the keys that spell all alike.
func Others(key string) []string {
	plain := strings.Split(key, "/")
	built := slices.Clone(plain)
	var places []int
	for i, segment := range plain {
		if n, ok := integerIn(segment); ok {
			plain[i] = strconv.FormatInt(n, 10)
			built[i] = keypart.Integer(n)
			places = append(places, i)
		}
	}

	keys := []string{strings.Join(built, "/")}
	// Each bit of mix says that one integer is built. The first and the last mix spell all alike.
	for mix := 1; len(places) <= maxMixed && mix < 1<<len(places)-1; mix++ {
		segments := slices.Clone(plain)
		for bit, i := range places {
			if mix>>bit&1 == 1 {
				segments[i] = built[i]
			}
		}
		keys = append(keys, strings.Join(segments, "/"))
	}
	keys = append(keys, strings.Join(plain, "/"))
	return slices.DeleteFunc(keys, func(other string) bool { return other == key })
}

// integerIn reads either spelling. A segment such as 007 or +7 is text.
func integerIn(segment string) (n int64, ok bool) {
	if strings.HasPrefix(segment, "=") {
		n, ok = keypart.Decode(segment).(int64)
		return n, ok && keypart.Integer(n) == segment
	}
	n, err := strconv.ParseInt(segment, 10, 64)
	return n, err == nil && strconv.FormatInt(n, 10) == segment
}
