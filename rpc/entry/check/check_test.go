package check

import (
	"errors"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

func TestChecks(t *testing.T) {
	long := func(n int) string { return strings.Repeat("x", n) }
	level := func(name string) error { _, err := Level(name, coord.Quorum); return err }
	page := func(n int32) error { _, err := PageSize(n); return err }
	rf := func(n int32) error { return ReplicationFactor("replication_factor", n) }
	for _, c := range []struct {
		name string
		err  error
		says string // empty: accepted
	}{
		{"tenant", Tenant("acme"), ""},
		{"tenant of another script", Tenant("größe-東京"), ""},
		{"tenant of 256 bytes", Tenant(long(256)), ""},
		{"empty tenant", Tenant(""), "tenant_id is empty, want 1 to 256 bytes"},
		{"tenant of 257 bytes", Tenant(long(257)), "tenant_id is 257 bytes, want 1 to 256"},
		{"tenant with colon", Tenant("a:b"), "tenant_id holds a ':'"},
		{"tenant with newline", Tenant("a\nb"), "tenant_id holds the control character U+000A"},
		{"tenant with DEL", Tenant("a\x7f"), "U+007F"},
		{"tenant with C1 control", Tenant("a\u0085"), "U+0085"},
		{"tenant with NUL", Tenant("a\x00"), "tenant_id holds a NUL at byte 1"},
		{"tenant of invalid UTF-8", Tenant("a\xff"), "tenant_id is not valid UTF-8"},

		{"key", Key("a:b\n", false), ""},
		{"key of 1 KiB", Key(long(1024), false), ""},
		{"empty key", Key("", false), "key is empty"},
		{"key of 1025 bytes", Key(long(1025), false), "key is 1025 bytes, want 1 to 1024"},
		{"escaped key", Key(keyname.Stored(0, strings.Repeat("\xff", 1024)), false), ""},
		{"escaped key of 1025 bytes", Key(keyname.Stored(0, long(1024)+"\xff"), false), "key is 1025 bytes"},
		{"key that needs no escape", Key("a\x01%\x02b", false), "reserved for escaped keys"},
		{"key of another database", Key(keyname.Stored(1, "a"), false), "reserved for escaped keys"},
		{"raw key of another database", Key(keyname.Stored(1, ""), true), ""},
		{"raw internal key", Key(coord.LeaseKey("a"), true), "leases and transactions"},
		{"key with NUL", Key("\x00", false), "key holds a NUL at byte 0"},
		{"key of invalid UTF-8", Key("\xc3\x28", false), "key is not valid UTF-8"},

		{"no idempotency key", Text("idempotency_key", "", 0, coord.MaxIDBytes), ""},
		{"idempotency key of 256 bytes", Text("idempotency_key", long(256), 0, coord.MaxIDBytes), ""},
		{
			"idempotency key of 257 bytes", Text("idempotency_key", long(257), 0, coord.MaxIDBytes),
			"idempotency_key is 257 bytes, want 0 to 256",
		},
		{
			"idempotency key with NUL", Text("idempotency_key", "a\x00b", 0, coord.MaxIDBytes),
			"idempotency_key holds a NUL",
		},

		{"empty value", Value(nil, coord.MaxValueBytes), ""},
		{"value of 10 MiB", Value(make([]byte, coord.MaxValueBytes), coord.MaxValueBytes), ""},
		{
			"value of 10 MiB and a byte", Value(make([]byte, coord.MaxValueBytes+1), coord.MaxValueBytes),
			"value is 10485761 bytes, want at most 10485760",
		},

		{"no level", level(""), ""},
		{"level", level("all"), ""},
		{"level in capitals", level("QUORUM"), `consistency is "QUORUM", want one, quorum or all`},
		{"long level", level("\xff" + long(1000)), `consistency is "\xff` + long(19) + `", want one`},

		{"page of 0", page(0), ""},
		{"page of 5000", page(5000), ""},
		{"page of -1", page(-1), "page_size is -1"},

		{"node", NodeID("storage-1"), ""},
		{"empty node", NodeID(""), "node_id is empty"},
		{"node with tab", NodeID("a\tb"), "node_id holds the control character U+0009"},

		{"host name", Host("node-1.storage_net.example."), ""},
		{"IPv4", Host("10.0.0.1"), ""},
		{"IPv6", Host("fe80::1"), ""},
		{"empty host", Host(""), "host is empty"},
		{"host with port", Host("node:50052"), "host is neither an IP address nor a DNS name"},
		{"host with a scheme", Host("unix:///run/x"), "host is neither"},
		{"host with empty label", Host("a..b"), "host is neither"},

		{"port", Port(65535), ""},
		{"port 0", Port(0), "port is 0, want 1 to 65535"},
		{"port 65536", Port(65536), "port is 65536"},

		{"virtual nodes", VirtualNodes(4096), ""},
		{"virtual nodes of 4097", VirtualNodes(4097), "virtual_nodes is 4097, want 0 (for 150) to 4096"},
		{"virtual nodes of -1", VirtualNodes(-1), "virtual_nodes is -1"},
	} {
		switch {
		case c.says == "" && c.err != nil:
			t.Errorf("%s: got %v, want it accepted", c.name, c.err)
		case c.says != "" && (!errors.Is(c.err, coord.ErrInvalidRequest) || !strings.Contains(c.err.Error(), c.says)):
			t.Errorf("%s: got %v, want an invalid request that says %q", c.name, c.err, c.says)
		}
	}
	for n, valid := range map[int32]bool{-1: false, 0: false, 1: true, 10: true, 11: false} {
		if err := rf(n); (err == nil) != valid || (err != nil && !errors.Is(err, coord.ErrInvalidReplicationFactor)) {
			t.Errorf("replication factor %d: got %v", n, err)
		}
	}
	for asked, want := range map[int32]int{0: DefaultPageSize, 1: 1, 1000: 1000, 1001: MaxPageSize} {
		if got, _ := PageSize(asked); got != want {
			t.Errorf("page size %d: got %d, want %d", asked, got, want)
		}
	}
}

func FuzzChecks(f *testing.F) {
	for _, s := range []string{"", "acme", "a:b", "\x00", "\xff", "a\u0085", strings.Repeat("é", 600)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if Tenant(s) == nil && (s == "" || len(s) > coord.MaxTenantBytes || strings.ContainsAny(s, ":\x00\n\x7f") ||
			!utf8.ValidString(s)) {
			t.Errorf("tenant %q was accepted", s)
		}
		if Key(s, false) == nil &&
			(s == "" || len(s) > keyname.MaxBytes || strings.Contains(s, "\x00") || !utf8.ValidString(s)) {
			t.Errorf("key %q was accepted", s)
		}
		for _, err := range []error{
			Tenant(s), Key(s, false), Text("idempotency_key", s, 0, coord.MaxIDBytes), NodeID(s), Host(s),
		} {
			if err != nil && !utf8.ValidString(err.Error()) {
				t.Errorf("the error about %q cannot be sent: %q", s, err)
			}
		}
	})
}
