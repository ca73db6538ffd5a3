package bulk

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/support/editors"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// endless repeats a text.
type endless struct {
	text string
	at   int
}

func (e *endless) Read(p []byte) (int, error) {
	n := copy(p, e.text[e.at:])
	e.at = (e.at + n) % len(e.text)
	return n, nil
}

func liveBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestTenTimesAsManyDocumentsTakeNoMoreMemory(t *testing.T) {
	const few = 500
	padding := strings.Repeat("x", 1000)
	document := `{"id":{"$oid":"a"},"text":"` + padding + `"}`
	for format, file := range map[string][2]string{
		"lines": {"", document + "\n"},
		"array": {"[", document + ","},
		"CSV":   {"id,text\n", "a," + padding + "\n"},
	} {
		opts := LoadOptions{Key: must.Value(ParseKeyTemplate("{id}"))(t), CSV: format == "CSV"}
		count := 0
		growth := 0
		input := io.MultiReader(strings.NewReader(file[0]), &endless{text: file[1]})
		err := readRecords(input, opts, func(_ int, _ Entry, fault error) error {
			count++
			switch count {
			case few:
				growth -= liveBytes()
			case 10 * few:
				growth += liveBytes()
				return io.EOF
			}
			return fault
		})
		if !errors.Is(err, io.EOF) || growth > few*len(padding) {
			t.Errorf("%s: the memory grows by %d bytes: %v", format, growth, err)
		}
	}
}

func TestMissingQuoteDoesNotFillTheMemory(t *testing.T) {
	for beginning, isCSV := range map[string]bool{"id,text\n1,a\n2,\"": true, "[\n\n{\"id\":\"": false} {
		opts := LoadOptions{Key: must.Value(ParseKeyTemplate("{id}"))(t), CSV: isCSV}
		input := io.MultiReader(strings.NewReader(beginning), &endless{text: strings.Repeat("x", 4096)})
		err := readRecords(input, opts, func(_ int, _ Entry, fault error) error { return fault })
		if !errors.Is(err, errLineTooLong) || !strings.Contains(err.Error(), "line 3") {
			t.Errorf("%q: %v", beginning, err)
		}
	}
}

func FuzzReadRecords(f *testing.F) {
	f.Add([]byte("title\nid;n\n\"a\";1\n"), true)
	f.Add([]byte(`[{"id":{"$date":{"$numberLong":"1"}}}]`), false)
	f.Fuzz(func(t *testing.T, file []byte, isCSV bool) {
		opts := LoadOptions{Key: must.Value(ParseKeyTemplate("{id}"))(t), CSV: isCSV}
		opts.warn = func(int, string) {}
		_ = readRecords(bytes.NewReader(file), opts, func(_ int, e Entry, fault error) error {
			if fault == nil && (e.Key == "" || !json.Valid(e.Value)) {
				t.Errorf("the key %q gets %q", e.Key, e.Value)
			}
			return nil
		})
	})
}

func TestCertificatesForRedisAsPeopleSaveThem(t *testing.T) {
	dev := must.Value(certs.WriteDev(t.TempDir(), []string{"127.0.0.1"}))(t)
	whole := string(must.Value(os.ReadFile(dev.ClientCert))(t)) + string(must.Value(os.ReadFile(dev.ClientKey))(t))
	editors.Each(t, "all.pem", whole, func(t *testing.T, path string) {
		source := &RedisSource{CA: path, Cert: path, Key: path}
		must.Succeed(t, source.loadCertificates(new(tls.Config)))
	})
}
