//go:build ci || soak

package backups

import (
	"flag"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

var otherMegabytes = flag.Int("other-mb", 20, "the size of the large tenant beside the small one, in MB")

func TestSmallTenantDownloadsOnePercent(t *testing.T) {
	t.Parallel()
	const location = "s3://" + bucket + "/p/"
	s := startServer(t)
	dev := harness.StartDev(t)
	source := s.at(dev).with("TMPDIR=" + t.TempDir())
	client := dev.Dial()
	for i := range *otherMegabytes {
		must.Succeed(t, harness.Write(t, client, fmt.Sprint(i), strings.Repeat("v", 1e6), "quorum"))
	}
	recipient, identity := newKey(t)
	good := strings.Repeat("g", 1000)
	source.run("tenant", "create", "cafe")
	for _, value := range []string{good, "bad"} {
		source.run("put", "-tenant", "cafe", "menu", value)
		source.run("backup", "-out", location, "-recipient", recipient)
	}
	all := s.expect(location, "full incremental")
	before := archive.FormatMoment(all[0].Time)

	var requests, downloaded atomic.Int64
	s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		body := recorded(w, r, next)
		requests.Add(1)
		downloaded.Add(int64(len(body)))
		w.Write(body)
	})
	for tenant, command := range map[string][]string{
		"copy": {"restore", location, "-into", "copy", "-at", before},
		"cafe": {"undo", location, "-from", before, "-to", archive.FormatMoment(all[1].Time)},
	} {
		requests.Store(0)
		downloaded.Store(0)
		source.run(append(command, "-tenant", "cafe", "-identity", identity)...)
		t.Logf("%s: %d requests for %d of %d bytes", command[0], requests.Load(), downloaded.Load(), all[0].Size)
		if downloaded.Load() > all[0].Size/100 {
			t.Errorf("%s has downloaded more than 1 %% of the backup", command[0])
		}
		if got := strings.TrimSpace(source.run("get", "-tenant", tenant, "menu")); got != good {
			t.Errorf("%s has left %q", command[0], got)
		}
	}
}
