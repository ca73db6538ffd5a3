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
		f.Add(seeds[i], []byte(seeds[i+1]))
	}
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		var line bytes.Buffer
		key = strings.ToValidUTF8(key, "?")
		if err := encodeRecord(&line, key, value); err != nil {
			t.Fatal(err)
		}
		if n := bytes.Count(line.Bytes(), []byte("\n")); n != 1 {
			t.Fatalf("%d lines", n)
		}
		gotKey, gotValue, err := decodeRecord(bytes.TrimSpace(line.Bytes()))
		if key == "" {
			if err == nil {
				t.Fatal("an empty key was taken")
			}
			return
		}
		if err != nil || gotKey != key || !bytes.Equal(gotValue, value) {
			t.Fatalf("%q %q came back as %q %q, %v", key, value, gotKey, gotValue, err)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add([]byte(`{"key":"k","value":"v"}`))
	f.Add([]byte(`{"key":"k","value_base64":"AA=="}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		if key, _, err := decodeRecord(line); err == nil && key == "" {
			t.Fatal("neither a key nor an error")
		}
	})
}
