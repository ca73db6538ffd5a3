//go:build ci || soak

package commands

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// sendRedis sends commands to a database on one connection, and returns the answers as text.
func sendRedis(t *testing.T, p *harness.Process, tenant string, db int, commands ...[]any) string {
	t.Helper()
	c := driver.NewClient(&driver.Options{
		Addr: p.RedisAddress(), Username: tenant, Password: "any", DB: db, Protocol: 2, ReadTimeout: time.Minute,
	})
	defer c.Close()
	var answers []any
	for _, command := range commands {
		answer, err := c.Do(t.Context(), command...).Result()
		if err != nil {
			t.Fatalf("%.40q in database %d of %s: %v", command, db, tenant, err)
		}
		answers = append(answers, answer)
	}
	return fmt.Sprint(answers)
}

func TestTypesAndDatabasesAreCopied(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	other := harness.StartDev(t)
	dir := t.TempDir()
	full := filepath.Join(dir, "full")
	incremental := filepath.Join(dir, "incremental")
	dump := filepath.Join(dir, "dump")
	longest := strings.Repeat("\xff", 1024)
	large := strings.Repeat("v", 300<<10)
	for _, db := range []int{0, 15} {
		sendRedis(t, dev, "default", db,
			[]any{"SET", "", db}, []any{"SET", "\x01lease\x02a", "v", "PXAT", int64(1) << 53},
			[]any{"HSET", longest, "f", db, "\xff", large},
			[]any{"SADD", "p:\x00set", "a"}, []any{"ZADD", "p:sorted", "-inf", "a", 0.1, "b"},
			[]any{"RPUSH", "list", "a", "", "a"}, []any{"PEXPIREAT", "list", 4102444800123})
		if db == 0 {
			dev.Run("backup", "-out", full)
		}
	}
	contents := func(p *harness.Process, tenant string) (all string) {
		for _, db := range []int{0, 15} {
			all += sendRedis(t, p, tenant, db,
				[]any{"DBSIZE"}, []any{"GET", ""}, []any{"PEXPIRETIME", "\x01lease\x02a"}, []any{"HGETALL", longest},
				[]any{"SMEMBERS", "p:\x00set"},
				[]any{"ZRANGE", "p:sorted", 0, -1, "WITHSCORES"}, []any{"LRANGE", "list", 0, -1},
				[]any{"PEXPIRETIME", "list"})
		}
		return strings.ReplaceAll(all, large, "large")
	}
	want := contents(dev, "default")
	check := func(when string, p *harness.Process, tenant string) {
		t.Helper()
		if got := contents(p, tenant); got != want {
			t.Errorf("after %s: %.400q, want %q", when, got, want)
		}
	}

	dev.Run("backup", "-since", full, "-out", incremental)
	other.Run("restore", full, incremental)
	check("a restore", other, "default")

	store := t.TempDir() + "/"
	from := momentOf(t, other.Run("backup", "-json", "-out", store))
	sendRedis(t, other, "default", 15, []any{"SET", "list", "a string"}, []any{"SET", "", "bad"},
		[]any{"DEL", "p:\x00set", longest})
	to := momentOf(t, other.Run("backup", "-json", "-out", store))
	undo := []string{"undo", store, "-tenant", "default", "-from", from, "-to", to}
	other.Expect(0, "nothing to write", append(undo, "-plan", "-prefix", "list")...)
	plan := other.Run(append(undo, "-plan")...)
	if !strings.Contains(plan, `list [`) {
		t.Errorf("the plan does not show the list: %s", plan)
	}
	keys := other.Run(append(undo, "-plan", "-json")...)
	other.Feed(strings.NewReader(keys), append(undo, "-keys", "-")...)
	check("an undo", other, "default")

	dev.Run("dump", "-out", dump)
	dev.Run("tenant", "create", "copy")
	dev.Run("load", "-tenant", "copy", dump)
	check("dump and load", dev, "copy")

	lines := slices.Sorted(strings.Lines(dev.Run("dump", "-prefix", "p:s")))
	if !slices.Equal(lines, []string{
		`{"key":"p:sorted","db":15,"type":"zset","members":{"a":"-inf","b":0.1}}` + "\n",
		`{"key":"p:sorted","type":"zset","members":{"a":"-inf","b":0.1}}` + "\n",
	}) {
		t.Errorf("dump with a prefix: %q", lines)
	}
}

func TestOtherProtocolsShowCollections(t *testing.T) {
	t.Parallel()
	const members = `{"name":"Ada"}`
	dev := harness.StartDev(t)
	ctx := t.Context()
	key := keyname.Stored(0, "user:\x00")
	sendRedis(t, dev, "default", 0, []any{"HSET", "user:\x00", "name", "Ada"})
	sendRedis(t, dev, "default", 1, []any{"SET", "hidden", "v"})
	c := dev.Client(client.Options{})
	shown := func(where, kind string, value []byte, err error) {
		t.Helper()
		if kind != "hash" || string(value) != members || err != nil {
			t.Errorf("%s: %q %q, %v", where, kind, value, err)
		}
	}

	found, err := c.Read(ctx, client.ReadRequest{Key: key})
	shown("pipeline", found.Type, found.Value, err)
	changed := false
	for u, err := range c.Watch(ctx, client.WatchRequest{Values: true}) {
		if err != nil || slices.ContainsFunc(u.Changes, func(k client.Change) bool { return k.Key != key }) {
			t.Fatalf("watch: %+v, %v", u, err)
		}
		if len(u.Changes) > 0 {
			shown("watch", u.Changes[0].Type, u.Changes[0].Value, nil)
			if u.Changes[0].Version != found.Version {
				found.Version = u.Changes[0].Version
				break
			}
		}
		if !u.Resync && !changed {
			sendRedis(t, dev, "default", 1, []any{"SET", "hidden", "changed"})
			sendRedis(t, dev, "default", 0, []any{"EXPIRE", "user:\x00", 3600})
			changed = true
		}
	}
	scan, err := dev.Dial().ScanKeys(ctx, &pb.ScanKeysRequest{TenantId: "default", IncludeValues: true})
	if err != nil {
		t.Fatal(err)
	}
	page, err := scan.Recv()
	if err != nil || !slices.Equal(page.Keys, []string{key}) || len(page.Values) != 1 {
		t.Fatalf("scan: %v, %v", page, err)
	}
	shown("scan", page.Values[0].Type, page.Values[0].Value, nil)
	raw, err := c.Read(ctx, client.ReadRequest{Key: key, Raw: true})
	if err != nil {
		t.Fatal(err)
	}
	result, err := c.Commit(ctx, client.TransactRequest{
		Compare:   []client.Comparison{client.IfValue(key, raw.Value)},
		Otherwise: []client.Step{{Kind: client.StepRead, Key: key}},
	})
	if err != nil || result.Matched {
		t.Fatalf("comparison with the stored bytes: %+v, %v", result, err)
	}
	shown("transaction", result.Results[0].Type, result.Results[0].Value, nil)
	_, err = c.Increment(ctx, client.IncrementRequest{Key: key, IdempotencyKey: "once"})
	failed, _ := errors.AsType[*client.Error](err)
	if !errors.Is(err, client.ErrNotANumber) {
		t.Fatalf("increment: %v", err)
	}
	shown("increment", failed.Current.Type, failed.Current.Value, nil)
	if stdout, stderr, _ := dev.Command("get", key); stdout != members || stderr != "type: hash\n" {
		t.Errorf("get: %q, %q", stdout, stderr)
	}

	response, err := http.Get(dev.HTTPAddress() + "/v1/tenants/default/keys/" + url.PathEscape(key))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	shown("HTTP", response.Header.Get("PairDB-Type"), body, err)
	if response.Header.Get("Content-Type") != "application/json" {
		t.Errorf("HTTP: %v", response.Header)
	}
	for path, want := range map[string]string{
		"/v1/key-value?tenant_id=default&key=" + url.QueryEscape(key): `"type":"hash"`,
		"/v1/tenants/default/keys?include_values=true":                `"types":["hash"]`,
	} {
		if _, body := harness.HTTPGet(t, dev.HTTPAddress()+path); !strings.Contains(body, want) {
			t.Errorf("%s: %s, want %s", path, body, want)
		}
	}

	for what, request := range map[string]client.WriteRequest{
		"update":             {Key: key, Update: func(old []byte) ([]byte, error) { return old, nil }},
		"another database":   {Key: keyname.Stored(1, "hidden")},
		"type without raw":   {Key: key, Type: "hash", Value: raw.Value},
		"invalid collection": {Key: key, Type: "hash", Raw: true, Value: []byte(members)},
	} {
		if _, err := c.Write(ctx, request); !errors.Is(err, client.ErrInvalidRequest) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := c.PutIf(ctx, key, []byte("v"), found.Version); err != nil {
		t.Fatal(err)
	}
	if got := sendRedis(t, dev, "default", 0, []any{"GET", "user:\x00"}); got != "[v]" {
		t.Errorf("after a compare-and-set: %s", got)
	}
}
