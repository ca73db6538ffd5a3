//go:build ci || soak

package commands

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func wantDevResponse(t *testing.T, ops, request string, status int, text string, header ...string) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+ops+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if header != nil {
		r.Header.Set(header[0], header[1])
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); response.StatusCode != status || !strings.Contains(string(body), text) {
		t.Errorf("%s: %d %s; want %d and %q", request, response.StatusCode, body, status, text)
	}
}

func TestTestModeEndsWithItsInput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), harness.Program(), "-dev", "-test")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+dir)
	cmd.Stderr = t.Output()
	stdin, err1 := cmd.StdinPipe()
	stdout, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(stdout)
	line, _ := lines.ReadBytes('\n')
	var at map[string]string
	if err := json.Unmarshal(line, &at); err != nil || len(at) != 4 || at["redis"] == "" {
		t.Fatalf("the first line is %q: %v", line, err)
	}
	_, stderr, code := harness.RunCommand(t, strings.NewReader(strings.Repeat("v", 10<<20)), "put", "k",
		"-", "-addr", at["grpc"])
	if code != 0 {
		t.Errorf("put: %s", stderr)
	}
	wantDevResponse(t, at["http"], "GET /v1/tenants/default/keys/k", 200, "v")
	wantDevResponse(t, at["ops"], "POST /dev/reset", 204, "")
	wantDevResponse(t, at["http"], "GET /v1/tenants/default/keys/k", 404, "")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("it has the files %v, %v", files, err)
	}
	stdin.Close()
	rest, _ := io.ReadAll(lines)
	if err := cmd.Wait(); err != nil || len(rest) > 0 {
		t.Errorf("it ends with %v, and prints %q", err, rest)
	}
}

func TestDevRoutes(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	for request, want := range map[string]string{
		"/dev/nodes/storage-4/stop":           "storage-1, storage-2, storage-3",
		"/dev/lose-responses":                 "?count=1",
		"/dev/lose-responses?count=-1":        "0 or more",
		"/dev/lose-responses?count=1&count=2": "once",
		"/dev/lose-responses?n=1":             "only count",
		"/dev/clock?advance=5":                "?advance=90s",
		"/dev/clock?advance=-1s":              "only move forward",
		"/dev/clock?advance=2000000h":         "100 years",
		"/dev/reset?tenant=t":                 "want none",
	} {
		wantDevResponse(t, dev.Ops, "POST "+request, 400, want)
	}
	wantDevResponse(t, dev.Ops, "GET /dev/reset", 405, "POST")
	wantDevResponse(t, dev.Ops, "POST /dev/restart", 404, "/dev/reset")
	wantDevResponse(t, dev.Ops, "POST /dev/reset", 403, "another origin", "Sec-Fetch-Site", "cross-site")
	run := func(want int, args ...string) {
		t.Helper()
		if _, stderr, code := dev.Command(args...); code != want {
			t.Errorf("%v: exit %d, want %d: %s", args, code, want, stderr)
		}
	}
	for range 2 {
		run(0, "put", "kept", "v", "-if-absent", "-consistency", "all")
		wantDevResponse(t, dev.Ops, "POST /dev/lose-responses?count=1", 204, "")
		wantDevResponse(t, dev.HTTPAddress()[len("http://"):], "PUT /v1/tenants/default/keys/k?ttl=1h", 503, "in_doubt")
		run(0, "get", "k")
		wantDevResponse(t, dev.Ops, "POST /dev/clock?advance=1h", 204, "")
		run(3, "get", "k")
		wantDevResponse(t, dev.Ops, "POST /dev/nodes/storage-1/stop", 204, "")
		wantDevResponse(t, dev.HTTPAddress()[len("http://"):], "GET /v1/tenants/default/keys/kept?consistency=all", 503,
			"storage-1: stopped on request")
		wantDevResponse(t, dev.Ops, "POST /dev/reset", 204, "")
	}
	if files, err := os.ReadDir(dev.Dir); err != nil || len(files) != 1 {
		t.Errorf("after two resets the data directory has %v, %v; want only the newest data", files, err)
	}
	wantDevResponse(t, dev.Ops, "GET /health/ready", 200, `"up"`)
}

func TestDevRoutesSpareLastingData(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t, "-data", t.TempDir())
	wantDevResponse(t, dev.Ops, "POST /dev/reset", 409, "-data")
	wantDevResponse(t, dev.Ops, "POST /dev/clock?advance=1s", 409, "-data")
	wantDevResponse(t, dev.Ops, "POST /dev/nodes/storage-1/stop", 204, "")
	production := harness.StartConfigured(t, "c1", t.TempDir(), "storage { embedded = 3 }")
	wantDevResponse(t, production.Ops, "POST /dev/nodes/storage-1/stop", 404, "")
}

func TestDevWaitsForNodesToJoin(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "c.hcl")
	if err := os.WriteFile(file, []byte("storage { embedded = 0 }"), 0o600); err != nil {
		t.Fatal(err)
	}
	dev := harness.StartDev(t, "-config", file)
	for _, id := range []string{"s1", "s2", "s3"} {
		harness.StartStorage(t, id, t.TempDir(), "-join", dev.GRPC)
	}
	harness.Eventually(t, harness.StartTimeout, dev.Logged("the tenant default is ready"))
	if _, stderr, code := dev.Command("put", "k", "v", "-consistency", "all"); code != 0 {
		t.Errorf("put: %s", stderr)
	}
	wantDevResponse(t, dev.Ops, "POST /dev/reset", 409, "another process")
}
