package keyname

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
)

func TestStored(t *testing.T) {
	for _, c := range []struct {
		db          int
		key, stored string
	}{
		{0, "user:7", "user:7"},
		{0, "ключ 50% \x01\uFFFD", "ключ 50% \x01\uFFFD"},
		{0, "", "\x01%\x02"},
		{0, "tag:\x00a", "tag:\x01%\x02%00a"},
		{0, "\x01lease\x02a", "\x01%\x02%01lease%02a"},
		{0, "\x01db\x021a", "\x01%\x02%01db%021a"},
		{11, "user:7", "\x01db\x02buser:7"},
	} {
		if got := Stored(c.db, c.key); got != c.stored {
			t.Errorf("%q of database %d is stored as %q, want %q", c.key, c.db, got, c.stored)
		}
	}
	if got := len(Stored(Databases-1, strings.Repeat("\xff", coord.MaxKeyBytes))); got != MaxBytes {
		t.Errorf("the longest stored key has %d bytes, want %d", got, MaxBytes)
	}
}

func TestParseRejectsOtherSpellings(t *testing.T) {
	for _, stored := range []string{
		"", "a\x00", "\xff", "\x01lease\x02a", "a\x01%\x02b", "\x01%\x02%ff", "\x01%\x02%F", "\x01db\x02",
		"\x01db\x020a", "\x01db\x021", "\x01db\x02ga",
	} {
		if db, key, ok := Parse(stored); ok {
			t.Errorf("%q passes for %q of database %d", stored, key, db)
		}
	}
}

// Parse inverts Stored, so no two keys have the same stored key.
func FuzzStored(f *testing.F) {
	for _, key := range []string{
		"", "a", "ü\xc3", "a\x00b", "\x01txn\x02a", "\x01db\x021a", "a\x01%\x02%00", "a\x01%\x00", "\x01db\x00",
	} {
		f.Add(uint8(0), key)
		f.Add(uint8(15), key)
	}
	f.Fuzz(func(t *testing.T, number uint8, key string) {
		db := int(number) % Databases
		key = key[:min(len(key), coord.MaxKeyBytes)]
		stored := Stored(db, key)
		if stored == "" || len(stored) > MaxBytes || !utf8.ValidString(stored) || strings.Contains(stored, "\x00") ||
			coord.IsInternalKey(stored) {
			t.Fatalf("%q cannot be stored", stored)
		}
		gotDB, got, ok := Parse(stored)
		if !ok || gotDB != db || got != key || Database(stored) != db ||
			strings.HasPrefix(stored, OtherDatabases) != (db > 0) {
			t.Fatalf("%q is parsed as %q of database %d, %t", stored, got, gotDB, ok)
		}
		for n := range len(key) + 1 {
			if prefix := Prefix(db, key[:n]); !strings.HasPrefix(stored, prefix) {
				t.Fatalf("%q lacks the prefix %q", stored, prefix)
			}
		}
	})
}
