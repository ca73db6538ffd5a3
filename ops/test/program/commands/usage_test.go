//go:build ci || soak

package commands

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestWhatIsHotAndWhatIsLarge(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	shows := func(pattern string, args ...string) {
		t.Helper()
		harness.Eventually(t, harness.StartTimeout, func() error {
			out, said, _ := p.Command(args...)
			if !regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(out), " ")) {
				return fmt.Errorf("%v lacks %s: %.1000s%s", args, pattern, out, said)
			}
			return nil
		})
	}
	// The sample misses a request for which the tenant was not cached, so each request is repeated.
	for i := range 5 {
		p.Run("put", "a/b/1", "12345")
		p.Run("lease", "acquire", fmt.Sprint("a/lease", i), "-ttl", "1h")
		p.Run("get", "a/b/1")
		p.Feed(strings.NewReader(`{"then": [{"kind": "write", "key": "a/2", "text": "x"}]}`),
			"transact", "-", "-idempotency-key", "once")
	}
	shows(`WRITES a/b/1 0 [1-5] [1-5] a/2 0 0 [1-5]$`, "top")
	shows(`WRITES a/2 0 0 [1-5]$`, "top", "-prefix", "a/2")
	p.Via(p.GRPC+",127.0.0.1:1").Expect(1, "a/b/1", "top")
	shows(`SIZE default .* 14 bytes$`, "tenant", "list")
	shows(`("keys_count": 2,.*){3}`, "node", "list", "-json") // The leases and the receipt are internal keys.

	// The listing has several pages, and more folders than are kept.
	var keys strings.Builder
	for i := range 2100 {
		fmt.Fprintf(&keys, `{"key":"f%04d/k","value":""}`+"\n", i)
	}
	p.Feed(strings.NewReader(keys.String()), "load", "-")
	p.Run("put", "z/last", "larger than a")
	shows(`SIZE z/ 1 19 bytes a/ 2 14 bytes f0000/ 1 7 bytes .* f0997/ 1 7 bytes total 2103 `, "du")
	shows(`SIZE a/b/ 1 10 bytes total 2 14 bytes$`, "du", "-prefix", "a/")

	p.Run("tenant", "create", "shop", "-partition-by", "tag")
	for _, key := range []string{"a/{1}", "a/{7}", "b/{7}"} {
		p.Run("put", "-tenant", "shop", key, "12345")
	}
	shows(`PARTITION KEYS SIZE \{7\} 2 20 bytes \{1\} 1 10 bytes$`, "du", "-tenant", "shop")
}
