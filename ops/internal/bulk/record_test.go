package bulk

import (
	"bytes"
	"strings"
	"testing"
)

func FuzzRecord(f *testing.F) {
	seeds := []string{
		"plain", "value",
		"empty", "",
		"newline\nkey", "a\nb\r\n",
		`quote"\`, `"\ </script>`,
		"binary", "\x00\xff\xfe",
		"almost text", "ok \xc3",
		"unicode \u2028 \U0001F600", "\u2028\u2029\uFFFD\u0000",
	}
	for i := 0; i < len(seeds); i += 2 {
		f.Add(seeds[i], []byte(seeds[i+1]), uint32(i))
	}
	f.Fuzz(func(t *testing.T, key string, value []byte, expires uint32) {
		var line bytes.Buffer
		key = strings.ToValidUTF8(key, "?")
		if err := encodeRecord(&line, Entry{Key: key, Value: value, Expires: int64(expires)}); err != nil {
			t.Fatal(err)
		}
		if n := bytes.Count(line.Bytes(), []byte("\n")); n != 1 {
			t.Fatalf("%d lines", n)
		}
		got, err := decodeRecord(bytes.TrimSpace(line.Bytes()))
		if key == "" {
			if err == nil {
				t.Fatal("an empty key was taken")
			}
			return
		}
		if err != nil || got.Key != key || !bytes.Equal(got.Value, value) || got.Expires != int64(expires) {
			t.Fatalf("%q %q %d came back as %+v, %v", key, value, expires, got, err)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add([]byte(`{"key":"k","value":"v"}`))
	f.Add([]byte(`{"key":"k","value_base64":"AA=="}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		if e, err := decodeRecord(line); err == nil && e.Key == "" {
			t.Fatal("neither a key nor an error")
		}
	})
}
