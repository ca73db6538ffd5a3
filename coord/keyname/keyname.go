// Package keyname maps the keys of the Redis protocol, which are any bytes in one of 16 databases, to
// stored keys, which are text: valid UTF-8 without NUL, and not empty.
//
// A key of database 0 that is such a text is stored as it is, so all protocols share it. Any other key is
// stored as its longest such prefix, a mark, and the rest in percent-encoding. So listings and watches of
// a prefix find it. Keys of other databases begin with a second mark and the database's number.
//
//	database  key         stored
//	0         user:7      user:7
//	0         tag:\x00a   tag:\x01%\x02%00a
//	11        user:7      \x01db\x02buser:7
package keyname

import (
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
)

// Databases is the number of databases in a tenant.
const Databases = 16

// MaxBytes is the size of the longest stored key for a key of coord.MaxKeyBytes.
const MaxBytes = len(databaseMark) + 1 + len(escapeMark) + 3*coord.MaxKeyBytes

// MarkByte begins both marks, and every internal key. A stored key without it is a plain key of database 0.
const MarkByte = 1

const (
	escapeMark   = "\x01%\x02"
	databaseMark = "\x01db\x02"
	digits       = "0123456789abcdef"
)

// OtherDatabases is the prefix of the stored keys of all databases but 0.
const OtherDatabases = databaseMark

// Stored returns the stored key for a key in a database below Databases. It is never an internal key.
func Stored(db int, key string) string {
	if n := plainBytes(key); n < len(key) || key == "" {
		key = key[:n] + escapeMark + url.PathEscape(key[n:])
	}
	return databasePrefix(db) + key
}

// Parse is the inverse of Stored. It reports false if Stored never returns its argument.
func Parse(stored string) (db int, key string, ok bool) {
	key = stored
	if db = Database(stored); db > 0 {
		key = stored[len(databaseMark)+1:]
	}
	if plain, escaped, found := strings.Cut(key, escapeMark); found {
		rest, _ := url.PathUnescape(escaped) // after an error, the comparison fails
		key = plain + rest
	}
	return db, key, Stored(db, key) == stored
}

// Database returns the database of a stored key.
func Database(stored string) int {
	if rest, found := strings.CutPrefix(stored, databaseMark); found && rest != "" {
		return max(strings.IndexByte(digits, rest[0]), 0)
	}
	return 0
}

// Prefix returns a prefix of the stored keys of all keys in a database that begin with prefix. Other keys
// may have it, too, and in database 0 those of other databases.
func Prefix(db int, prefix string) string {
	prefix, _, _ = strings.Cut(prefix, "\x01") // it may be the beginning of a mark
	return databasePrefix(db) + prefix[:plainBytes(prefix)]
}

func databasePrefix(db int) string {
	if db == 0 {
		return ""
	}
	return databaseMark + digits[db:db+1]
}

// plainBytes returns how much of a key needs no escaping.
func plainBytes(key string) int {
	for i, r := range key {
		switch r {
		case 0:
			return i
		case MarkByte:
			if i == 0 && (coord.IsInternalKey(key) || strings.HasPrefix(key, databaseMark)) || strings.HasPrefix(key[i:], escapeMark) {
				return i
			}
		case utf8.RuneError:
			if !strings.HasPrefix(key[i:], string(utf8.RuneError)) {
				return i
			}
		}
	}
	return len(key)
}
