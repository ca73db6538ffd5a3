package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/ops/internal/bulk"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// withTenants makes all tenants exist.
func withTenants(s *server) *server {
	s.other = func(q any) (any, error) {
		get, ok := q.(*pb.GetTenantRequest)
		if !ok {
			return nil, failure(codes.Unimplemented, "", "", "")
		}
		return &pb.GetTenantResponse{Success: true, TenantId: get.GetTenantId()}, nil
	}
	return s
}

// rdbFile writes an RDB file with strings. Each key is its value.
func rdbFile(t *testing.T, keys ...string) string {
	t.Helper()
	var b bytes.Buffer
	b.WriteString("REDIS0003")
	for _, key := range keys {
		text := string(rune(len(key))) + key
		b.WriteString("\x00" + text + text)
	}
	b.WriteByte(0xff)
	path := filepath.Join(t.TempDir(), "dump.rdb")
	if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestImportKeepsExistingKeys(t *testing.T) {
	s := newStore("a", "mine")
	addr, file := withTenants(s.server()).start(t), rdbFile(t, "a", "b")
	run(t, addr, "", "import", "redis", file).expect(t, 0, "1 key written, 1 kept because they existed already\n", "")
	if string(s.values["a"]) != "mine" || string(s.values["b"]) != "b" {
		t.Errorf("%q", s.values)
	}
	run(t, addr, "", "import", "redis", "-overwrite", file).expect(t, 0, "2 keys written, 0 kept because they existed already\n", "")
	if string(s.values["a"]) != "a" {
		t.Errorf("%q", s.values)
	}
}

func TestInterruptedImportContinues(t *testing.T) {
	var keys []string
	for i := range 1000 {
		keys = append(keys, fmt.Sprint("key-", i))
	}
	s := newStore()
	srv := withTenants(s.server())
	write := srv.write
	ctx, interrupt := context.WithCancel(t.Context())
	var writes atomic.Int64
	srv.write = func(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		if writes.Add(1) == 300 {
			interrupt()
		}
		return write(ctx, q)
	}
	addr, file := srv.start(t), rdbFile(t, keys...)
	var out, stderr bytes.Buffer
	code := Run(ctx, []string{"import", "redis", "-addr", addr, "-concurrency", "8", file}, Env{Stdout: &out, Stderr: &stderr})
	if code != 1 || stderr.String() != "error: interrupted\n" || !strings.Contains(out.String(), " written, 0 kept") {
		t.Errorf("exit %d, %q, %q", code, out.String(), stderr.String())
	}
	o := run(t, addr, "", "import", "redis", "-json", file)
	var got bulk.ImportResult
	if err := json.Unmarshal([]byte(o.out), &got); err != nil || o.code != 0 {
		t.Fatalf("%v: %+v", err, o)
	}
	if got.Kept < 290 || got.Written == 0 || got.Kept+got.Written != int64(len(keys)) || len(s.all()) != len(keys) {
		t.Errorf("%+v, %d keys", got, len(s.all()))
	}
}

func TestImportNamesWhatFails(t *testing.T) {
	s := newStore()
	srv := withTenants(s.server())
	write := srv.write
	srv.write = func(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		if strings.HasPrefix(q.GetKey(), "bad") {
			return nil, failure(codes.InvalidArgument, "INVALID_REQUEST", "not_applied", "key is bad")
		}
		return write(ctx, q)
	}
	addr := srv.start(t)
	o := run(t, addr, "", "import", "redis", rdbFile(t, "a", "bad", "b"))
	o.expect(t, 1, "2 keys written, 0 kept because they existed already\n", `key "bad": key is bad (INVALID_REQUEST, outcome not_applied: it had no effect)
error: not everything was imported: 0 damaged, 1 not written
`)
	if o := run(t, addr, "", "import", "redis", "-max-errors", "1", rdbFile(t, "bad1", "bad2")); !strings.Contains(o.stderr, "error: stopped after ") {
		t.Errorf("%+v", o)
	}
}

func TestImportWithoutSource(t *testing.T) {
	addr := withTenants(newStore().server()).start(t)
	for _, args := range [][]string{{"redis", "no-such-file"}, {"pairdb", "no-such-folder"}, {"pairdb", t.TempDir()}} {
		if o := run(t, addr, "", append([]string{"import"}, args...)...); o.code != 1 || !strings.Contains(o.stderr, args[1]) {
			t.Errorf("%v: %+v", args, o)
		}
	}
	if o := run(t, addr, "", "import", "pairdb"); o.code != 2 {
		t.Errorf("%+v", o)
	}
}

func TestImportStopsWhenItsTokenExpires(t *testing.T) {
	srv := withTenants(newStore().server())
	srv.write = func(context.Context, *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		return nil, failure(codes.Unauthenticated, "UNAUTHENTICATED", "not_applied", "the token has expired")
	}
	if o := run(t, srv.start(t), "", "import", "redis", rdbFile(t, "a", "b", "c")); o.code != 1 || strings.Count(o.stderr, "the token has expired") != 1 {
		t.Errorf("%+v", o)
	}
}
