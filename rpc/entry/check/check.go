// Package check validates the fields of client requests.
//
// Each check returns an error that wraps coord.ErrInvalidRequest or coord.ErrInvalidReplicationFactor. The error
// names the field, the fault and the expected form. Only the error of Level quotes text that the client sent.
package check

import (
	"fmt"
	"net/netip"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
)

// These constants limit the arguments of requests.
const (
	minReplicationFactor = 1
	DefaultPageSize      = 100
	MaxPageSize          = 1000

	maxHostBytes  = 253
	maxTTLSeconds = 10 * 365 * 24 * 60 * 60
	maxLimit      = 1 << 50 // maxLimit bounds each of a tenant's limits.
)

// Invalid returns an error that wraps coord.ErrInvalidRequest, with a text as from fmt.Errorf.
func Invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", coord.ErrInvalidRequest, fmt.Errorf(format, args...))
}

func Tenant(id string) error {
	if err := Text("tenant_id", id, 1, coord.MaxTenantBytes); err != nil {
		return err
	}
	for _, r := range id {
		if r == ':' {
			return Invalid("tenant_id holds a ':', want none")
		}
		if unicode.IsControl(r) {
			return Invalid("tenant_id holds the control character %U, want none", r)
		}
	}
	return nil
}

// Key validates a key. The encoded keys of Redis databases other than 0 (see package keyname) pass only if raw is set.
func Key(key string, raw bool) error {
	if strings.IndexByte(key, keyname.ReservedByte) < 0 {
		return Text("key", key, 1, coord.MaxKeyBytes)
	}
	if coord.IsInternalKey(key) {
		return Invalid("key begins like those of leases and transactions")
	}
	if err := Text("key", key, 1, keyname.MaxBytes); err != nil {
		return err
	}
	switch db, original, ok := keyname.Parse(key); {
	case !ok || (db != 0 && !raw):
		return Invalid("key has a mark that is reserved for escaped keys, want a name as a listing shows it")
	case len(original) > coord.MaxKeyBytes:
		return Invalid("key is %d bytes, want at most %d", len(original), coord.MaxKeyBytes)
	}
	return nil
}

func Value(value []byte, most int) error {
	if len(value) > most {
		return Invalid("value is %d bytes, want at most %d", len(value), most)
	}
	return nil
}

// MaxTTL is the longest lifetime that a client may ask for.
const MaxTTL = maxTTLSeconds * time.Second

// TTL returns the lifetime of a value. 0 means that the value does not expire.
func TTL(seconds int64) (time.Duration, error) {
	if seconds < 0 || seconds > maxTTLSeconds {
		return 0, Invalid("ttl_seconds is %d, want 0 (for ever) to %d", seconds, maxTTLSeconds)
	}
	return time.Duration(seconds) * time.Second, nil
}

// Level parses the name of a consistency level. The empty name stands for fallback.
func Level(name string, fallback coord.Level) (coord.Level, error) {
	switch name {
	case "":
		return fallback, nil
	case "one", "quorum", "all":
		return coord.ParseLevel(name)
	}
	return 0, Invalid("consistency is %.20q, want one, quorum or all", name)
}

func ReplicationFactor(field string, rf int32) error {
	if rf < minReplicationFactor || rf > coord.MaxReplicationFactor {
		return fmt.Errorf("%w: %s is %d, want %d to %d",
			coord.ErrInvalidReplicationFactor, field, rf, minReplicationFactor, coord.MaxReplicationFactor)
	}
	return nil
}

// PageSize returns the page size that a client asked for, with 0 as DefaultPageSize, and capped at MaxPageSize.
func PageSize(asked int32) (int, error) {
	switch {
	case asked < 0:
		return 0, Invalid("page_size is %d, want 0 (for %d) to %d",
			asked, DefaultPageSize, MaxPageSize)
	case asked == 0:
		return DefaultPageSize, nil
	}
	return min(int(asked), MaxPageSize), nil
}

func NodeID(id string) error { return checkName("node_id", id, coord.MaxIDBytes) }

func MigrationID(id string) error { return checkName("migration_id", id, coord.MaxIDBytes) }

// Host accepts a DNS name, and an IP address without brackets.
func Host(host string) error {
	if err := checkName("host", host, maxHostBytes); err != nil {
		return err
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	// Digits and dots, as in 10.0.0.256, are a mistyped address. Digits alone may be the id of a container.
	if strings.Contains(host, ".") && strings.Trim(host, "0123456789.") == "" {
		return Invalid("host is not a valid IP address")
	}
	for _, label := range strings.Split(strings.TrimSuffix(host, "."), ".") {
		if label == "" || len(label) > 63 || strings.IndexFunc(label, notInHost) >= 0 {
			return Invalid("host is neither an IP address nor a DNS name")
		}
	}
	return nil
}

// notInHost reports whether a host name must not contain r. Container networks use underscores in names.
func notInHost(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
}

func Port(port int32) error {
	if port < 1 || port > 65535 {
		return Invalid("port is %d, want 1 to 65535", port)
	}
	return nil
}

func VirtualNodes(n int32) error {
	if n < 0 || n > ring.MaxVirtualNodes {
		return Invalid("virtual_nodes is %d, want 0 (for %d) to %d",
			n, ring.DefaultVirtualNodes, ring.MaxVirtualNodes)
	}
	return nil
}

// Limit checks a new value for one of a tenant's limits. Nil means no change.
func Limit(field string, limit *int64) error {
	if limit != nil && (*limit < coord.NoLimit || *limit > maxLimit) {
		return Invalid("%s is %d, want %d (no limit), 0 (as configured), or 1 to %d",
			field, *limit, coord.NoLimit, maxLimit)
	}
	return nil
}

// checkName checks an identifier that operators type and logs show.
func checkName(field, s string, most int) error {
	if err := Text(field, s, 1, most); err != nil {
		return err
	}
	for _, r := range s {
		if unicode.IsControl(r) {
			return Invalid("%s holds the control character %U, want none", field, r)
		}
	}
	return nil
}

// Text accepts valid UTF-8 without NUL. The parameters least and most bound the length in bytes.
func Text(field, s string, least, most int) error {
	if len(s) < least || len(s) > most {
		if s == "" {
			return Invalid("%s is empty, want %d to %d bytes", field, least, most)
		}
		return Invalid("%s is %d bytes, want %d to %d", field, len(s), least, most)
	}
	if i := strings.IndexByte(s, 0); i >= 0 {
		return Invalid("%s holds a NUL at byte %d, want none", field, i)
	}
	if !utf8.ValidString(s) {
		return Invalid("%s is not valid UTF-8", field)
	}
	return nil
}

// IdempotencyKey checks an idempotency key, which may be empty, and its stamp, which may be 0.
func IdempotencyKey(key string, stamp coord.Stamp) error {
	switch {
	case stamp < 0 || stamp > coord.MaxStamp:
		return Invalid("stamp_ms is %d, want the time of the cluster in milliseconds since 1970", stamp)
	case stamp != 0 && key == "":
		return Invalid("stamp_ms is set, want it only with an idempotency key")
	}
	return Text("idempotency_key", key, 0, coord.MaxIDBytes)
}
