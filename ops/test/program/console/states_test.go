package console

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/backends/redistest"
)

// verdict waits until the page begins with a text, in one of the colours good, warn and bad.
func verdict(t *testing.T, ctx context.Context, colour, text string) {
	t.Helper()
	waitFor(t, ctx, fmt.Sprintf(
		`document.querySelector('#verdict .finding.%s:first-child')?.textContent.includes(%q) === true`, colour, text))
}

// allIsWell waits until nothing is wrong, except perhaps with the disk of this machine.
func allIsWell(t *testing.T, ctx context.Context) {
	t.Helper()
	waitFor(t, ctx,
		`[...document.querySelectorAll('#verdict h2')].every((e) => /All is well|is filling up/.test(e.textContent))`)
}

// One page sees a production cluster from its first minute through its failures.
func TestStatesOfACluster(t *testing.T) {
	postgres := postgrestest.Start(t)
	redis := redistest.Start(t, redistest.Options{AppendOnly: true})
	dir := t.TempDir()
	grpc := freeAddress(t)
	ops := freeAddress(t)
	file := filepath.Join(dir, "coordinator.hcl")
	config := fmt.Sprintf(`
node_id  = "coordinator-1"
data_dir = %q
server { listen = %q }
metrics { listen = %q }
metadata "postgres" { url = %q }
idempotency "redis" { address = %q }
maintenance { bytes_per_second = 4000 }
`, filepath.Join(dir, "c"), grpc, ops, postgres.Database(t), redis.Addr())
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	var addresses [5]string
	storage := func(i int) *os.Process {
		if addresses[i] == "" {
			addresses[i] = freeAddress(t)
		}
		id := fmt.Sprintf("storage-%d", i)
		return start(t, "storage", "-id", id, "-listen", addresses[i], "-data", filepath.Join(dir, id),
			"-join", grpc, "-sync=false")
	}
	postgres.Stop(t)
	start(t, "-config", file)
	ctx := browse(t, "http://"+ops+"/", 1280, 800, "light")
	verdict(t, ctx, "bad", "This coordinator cannot start, because Postgres (metadata store) does not respond.")
	postgres.Start(t)

	verdict(t, ctx, "bad", "There are no storage nodes.")
	inspect(t, ctx, "empty")

	var nodes [5]*os.Process
	for i := 1; i <= 3; i++ {
		nodes[i] = storage(i)
	}
	client(t, "tenant", "create", "-addr", grpc, "default", "-rf", "3")
	client(t, "tenant", "create", "-addr", grpc, "bank", "-rf", "3")
	load := start(t, "bench", "-addr", grpc, "-duration", "10m", "-workers", "2", "-rate", "100", "-keys", "200")
	allIsWell(t, ctx)
	waitFor(t, ctx, `document.querySelector('#latency .u-legend').textContent.includes('ms')`)
	waitFor(t, ctx, `['p95', 'hints'].every((name) => [...document.querySelectorAll('#nodes th')].some((th) => `+
		`th.textContent === name))`)
	waitFor(t, ctx, `document.getElementById('coordinators').textContent.includes('coordinator-1 (this one)')`)
	waitFor(t, ctx, `/^[1-9].* kB$/.test(document.querySelector("#tenants td:nth-child(2)").textContent)`)
	if !evaluate[bool](t, ctx,
		`document.getElementById('key-card').hidden && document.querySelector('a[data-view=data]').hidden`) {
		t.Error("keys are shown without a token")
	}
	inspect(t, ctx, "healthy")

	if err := nodes[2].Kill(); err != nil {
		t.Fatal(err)
	}
	verdict(t, ctx, "warn", "1 of 3 storage nodes is down: storage-2.")
	waitFor(t, ctx, `document.querySelector('#verdict').textContent.includes('for it.')`) // writes wait
	waitFor(t, ctx, `document.querySelector('#nodes .line')?.textContent.includes('refused') === true`)
	waitFor(t, ctx, `document.getElementById('events').textContent.includes('storage-2 is down')`)
	// A request that needs all nodes fails, and can be found by its tenant.
	err := exec.Command(binary, "put", "-addr", grpc, "-tenant", "bank", "-consistency", "all", "account", "7").Run()
	if err == nil {
		t.Error("a write to all nodes succeeds")
	}
	do(t, ctx, view("diagnosis"))
	tenants := `[...new Set([...document.querySelectorAll('#requests td[data-title=tenant]')].map((e) => ` +
		`e.textContent))].join()`
	waitFor(t, ctx, tenants+`.includes('bank')`)
	err = chromedp.Do(ctx, chromedp.Focus(chromedp.CSS("#requests-tenant")),
		chromedp.SendKeys(chromedp.CSS("#requests-tenant"), "bank"))
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, ctx, tenants+` === 'bank'`)
	inspect(t, ctx, "diagnosis")
	// No word of the short columns is broken.
	waitFor(t, ctx, `[...document.querySelectorAll('#requests :is(th, td):not(.long)')].every((cell) => {
		const range = new Range();
		range.selectNodeContents(cell);
		return range.getClientRects().length === 1;
	})`)
	do(t, ctx, view("overview"))
	inspect(t, ctx, "node-down")
	storage(2)
	allIsWell(t, ctx)

	// A frozen process is seen, too.
	if err := nodes[3].Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	verdict(t, ctx, "warn", "1 of 3 storage nodes is down: storage-3.")
	if err := nodes[3].Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	allIsWell(t, ctx)

	postgres.Stop(t)
	verdict(t, ctx, "warn", "Postgres (metadata store) does not respond.")
	inspect(t, ctx, "postgres-down")
	postgres.Start(t)
	allIsWell(t, ctx)

	if err := redis.Stop(); err != nil {
		t.Fatal(err)
	}
	verdict(t, ctx, "warn", "Redis (idempotency store) does not respond.")
	inspect(t, ctx, "redis-down")
	if err := redis.Restart(); err != nil {
		t.Fatal(err)
	}
	allIsWell(t, ctx)

	// So much data that bytes_per_second keeps the migration from ending. The values are small, because the progress
	// appears only after the first range of keys has been copied.
	client(t, "bench", "-addr", grpc, "-tenant", "bank", "-mix", "write", "-workers", "2", "-count", "800",
		"-keys", "800", "-value-size", "4000", "-keep")
	storage(4)
	verdict(t, ctx, "warn", "Data is moving: storage-4 joins.")
	waitFor(t, ctx, `document.getElementById('migration').textContent.includes('storage-4 joins: ')`)
	inspect(t, ctx, "migrating")

	// Another page knows what has happened before it was opened.
	if err := load.Kill(); err != nil {
		t.Fatal(err)
	}
	ctx = browse(t, "http://"+ops+"/", 390, 844, "light")
	waitFor(t, ctx, `['storage-2 is back', 'Postgres (metadata store) works again', 'storage-4 joins'].every((text) `+
		`=> document.getElementById('events').textContent.includes(text))`)
	// The arrow keys show the values of the points, which are closer together in a longer period.
	apart := func(seconds int) float64 {
		var at [2]float64
		err := chromedp.Do(ctx, chromedp.Click(chromedp.CSS(fmt.Sprintf(`#period [value="%d"] + span`, seconds))),
			chromedp.Focus(chromedp.CSS("#latency")))
		if err != nil {
			t.Fatal(err)
		}
		for i := range at {
			if err := chromedp.Do(ctx, chromedp.KeyEvent(kb.ArrowLeft)); err != nil {
				t.Fatal(err)
			}
			at[i] = evaluate[float64](t, ctx,
				`document.querySelector('#latency .u-cursor-x').getBoundingClientRect().right`)
		}
		return at[0] - at[1]
	}
	if short, long := apart(300), apart(900); long <= 0 || long >= short {
		t.Errorf("points are %.1f pixels apart in 5 minutes, and %.1f in 15", short, long)
	}
	text := evaluate[string](t, ctx, `document.querySelector('#latency .u-legend').textContent`)
	if !regexp.MustCompile(`time\d\d:\d\d:\d\d`).MatchString(text) {
		t.Errorf("the legend shows %q", text)
	}
}
