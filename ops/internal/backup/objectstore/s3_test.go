package objectstore

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func serveDigits(w http.ResponseWriter, r *http.Request) {
	http.ServeContent(w, r, "", time.Now(), strings.NewReader("0123456789"))
}

// readRange reads a range from a bucket whose server is the handler.
func readRange(t *testing.T, offset, size int64, handler http.HandlerFunc) (string, error) {
	server := httptest.NewServer(handler)
	defer server.Close()
	t.Setenv("AWS_ENDPOINT_URL_S3", server.URL)
	t.Setenv("AWS_REGION", "us-east-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	store := must.Value(Open(t.Context(), "s3://backups/", time.Minute))(t)
	r, err := store.GetRange(t.Context(), "digits", offset, size)
	if err != nil {
		return "", err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	return string(data), err
}

func TestRangeIsRetriedAndResumed(t *testing.T) {
	var requests atomic.Int64
	got, err := readRange(t, 2, 5, func(w http.ResponseWriter, r *http.Request) {
		switch requests.Add(1) {
		case 1:
			w.WriteHeader(http.StatusServiceUnavailable)
		case 2:
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			w.Header().Set("Content-Range", "bytes 2-6/10")
			w.Header().Set("Content-Length", "5")
			w.WriteHeader(http.StatusPartialContent)
			io.WriteString(w, "23")
		default:
			serveDigits(w, r)
		}
	})
	if got != "23456" || err != nil || requests.Load() != 3 {
		t.Errorf("%q after %d requests: %v", got, requests.Load(), err)
	}
}

func TestOtherBytesDoNotPassForTheRange(t *testing.T) {
	ignoring := func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Range")
		serveDigits(w, r)
	}
	if got, err := readRange(t, 2, 5, ignoring); !errors.Is(err, ErrNoRanges) {
		t.Errorf("a server that ignores ranges: %q, %v", got, err)
	}
	if got, err := readRange(t, 2, 20, serveDigits); !errors.Is(err, ErrNoRanges) {
		t.Errorf("an object that is too short: %q, %v", got, err)
	}
	if got, err := readRange(t, 0, 10, ignoring); got != "0123456789" || err != nil {
		t.Errorf("a range that is the whole object: %q, %v", got, err)
	}
}
