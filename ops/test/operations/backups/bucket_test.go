//go:build ci || soak

package backups

import (
	"net/http"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// The proxy plays a versioned bucket whose policy demands server-side encryption.
func TestBucketWithVersionsAndAPolicy(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	source := s.at(harness.StartDev(t))
	nightly := []string{"backup", "-out", "s3://" + bucket + "/p/", "-keep", "30d"}
	expectNote := func(source shell, want bool) {
		t.Helper()
		out, err := source.command(nightly...).CombinedOutput()
		if err != nil || strings.Contains(string(out), "lifecycle rule") != want {
			t.Errorf("%v: %s", err, out)
		}
	}
	expectNote(source, false)
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut {
			if r.Header.Get("X-Amz-Server-Side-Encryption") != "aws:kms" ||
				r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id") != "k" {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			w.Header().Set("X-Amz-Version-Id", "1")
		}
		next.ServeHTTP(w, r)
	})
	source.fails("AccessDenied", nightly...)
	source.with("AWS_SERVER_SIDE_ENCRYPTION=yes").fails("want AES256 or aws:kms", nightly...)
	expectNote(source.with("AWS_SERVER_SIDE_ENCRYPTION=aws:kms", "AWS_SSE_KMS_KEY_ID=k"), true)
}
