// Package keyname maps the keys of the Redis protocol, which are any bytes in one of 16 databases, to
// stored keys, which are text: valid UTF-8 without NUL, and not empty.
//
// A key of database 0 that is valid text is stored unchanged, so all protocols share the key. Any other key is
// stored as the longest valid prefix, a separator, and the rest in percent-encoding. Listings and watches of a prefix
// therefore find the key. Keys of other databases begin with a reserved prefix and the database's number.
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

// Databases is the number of Redis databases in a tenant.
const Databases = 16

// MaxBytes is the most bytes that Stored returns for a key of coord.MaxKeyBytes, after escaping.
const MaxBytes = len(databaseEscape) + 1 + len(escapeSeparator) + 3*coord.MaxKeyBytes

// ReservedByte begins escapeSeparator, databaseEscape and the keys of leases and transactions. A key in storage that
// lacks ReservedByte is an unescaped key of Redis database 0.
const ReservedByte = 1

const (
	escapeSeparator = "\x01%\x02"
	databaseEscape  = "\x01db\x02"
	digits          = "0123456789abcdef"
)

// OtherDatabases is the prefix under which the keys of all Redis databases but 0 are stored.
const OtherDatabases = databaseEscape

// Stored returns the escaped name under which a key of Redis database db is stored. db must be below Databases.
// The result never collides with the keys of leases and transactions.
func Stored(db int, key string) string {
	if n := plainBytes(key); n < len(key) || key == "" {
		key = key[:n] + escapeSeparator + url.PathEscape(key[n:])
	}
	return databasePrefix(db) + key
}

// Parse is the inverse of Stored. The result ok is false for a string that Stored never returns.
func Parse(stored string) (db int, key string, ok bool) {
	key = stored
	db = Database(stored)
	if db > 0 {
		key = stored[len(databaseEscape)+1:]
	}
	if plain, escaped, found := strings.Cut(key, escapeSeparator); found {
		// A malformed escape needs no check here: encoding the key again will not reproduce the input.
		rest, _ := url.PathUnescape(escaped)
		key = plain + rest
	}
	return db, key, Stored(db, key) == stored
}

// Database returns the Redis database of a key, given the name that Stored has returned.
func Database(stored string) int {
	if rest, found := strings.CutPrefix(stored, databaseEscape); found && rest != "" {
		return max(strings.IndexByte(digits, rest[0]), 0)
	}
	return 0
}

// Selects reports whether the key with a stored name can have one of some rows.
func Selects(rows *coord.Rows, key string) bool {
	switch {
	case !strings.HasPrefix(key, rows.Prefix) || coord.IsInternalKey(key):
		return false
	case rows.Index == 0 && !rows.Bounds(key):
		return false
	case len(rows.Keys) > 0:
		return coord.HasKey(rows.Keys, key)
	}
	return rows.AllDatabases || Database(key) == 0
}

// Prefix returns a prefix of the escaped names (see Stored) of all keys in a Redis database that begin with prefix.
// The result may match further keys too, and for database 0 even keys of other databases.
func Prefix(db int, prefix string) string {
	prefix, _, _ = strings.Cut(prefix, "\x01") // This byte may begin an escape sequence in the stored name.
	return databasePrefix(db) + prefix[:plainBytes(prefix)]
}

func databasePrefix(db int) string {
	if db == 0 {
		return ""
	}
	return databaseEscape + digits[db:db+1]
}

// plainBytes returns the length of the key's longest prefix that needs no escaping.
func plainBytes(key string) int {
	for i, r := range key {
		switch r {
		case 0:
			return i
		case ReservedByte:
			if (i == 0 && (coord.IsInternalKey(key) || strings.HasPrefix(key, databaseEscape))) ||
				strings.HasPrefix(key[i:], escapeSeparator) {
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
