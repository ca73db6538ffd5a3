package backup

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// listedChanges is how many keys the dry run of a restore lists.
const listedChanges = 100

// Change is a key that a restore would write.
type Change struct {
	Tenant string `json:"tenant"`
	Key    string `json:"key"`
	Now    string `json:"now"`             // Now says what has happened to the key since the backup.
	Value  string `json:"value,omitempty"` // Value is an excerpt of the current value.
	Backup string `json:"backup"`          // Backup is an excerpt of the value in the backup.
}

// planCreated computes, for a dry run, the response to importing versions into a tenant that does not exist yet.
func planCreated(versions []*Version) (*pb.ImportVersionsResponse, error) {
	plan := new(pb.ImportVersionsResponse)
	for _, v := range versions {
		head, _, err := headcodec.DecodeHead(v.Head, nil)
		if err != nil {
			return nil, err
		}
		if head.Tombstone || head.Expired(time.Now()) {
			plan.Skipped++
			continue
		}
		plan.Written++
		plan.ChangedKeys = append(plan.ChangedKeys, v.Key)
	}
	return plan, nil
}

// list adds keys to the report of a dry run, up to listedChanges keys in all.
func (r *restoreJob) list(ctx context.Context, tenant string, versions []*Version, keys []string) error {
	for _, key := range keys {
		if r.listed.Add(1) > listedChanges {
			return nil
		}
		at := slices.IndexFunc(versions, func(v *Version) bool { return v.Key == key })
		if at < 0 {
			return fmt.Errorf("the coordinator would change %q, which is not in the request", key)
		}
		c, err := r.compare(ctx, tenant, versions[at])
		if err != nil {
			return fmt.Errorf("read %q of tenant %q: %w", key, tenant, err)
		}
		r.mu.Lock()
		r.result.Changes = append(r.result.Changes, c)
		r.mu.Unlock()
	}
	return nil
}

// compare describes the difference between a key's current value in the cluster and the version in the backup.
func (r *restoreJob) compare(ctx context.Context, tenant string, v *Version) (Change, error) {
	c := Change{Tenant: tenant, Key: v.Key}
	head, _, err := headcodec.DecodeHead(v.Head, nil)
	if err != nil {
		return c, err
	}
	backup := readable(head.Type, v.Value)
	var found *pb.ReadKeyValueResponse
	retriable := func(err error) bool { return client.Temporary(err) && status.Code(err) != codes.ResourceExhausted }
	err = r.conn.RetryIf(ctx, retriable, func(ctx context.Context) (err error) {
		found, err = r.conn.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: tenant, Key: v.Key, Raw: true})
		return err
	})
	switch status.Code(err) {
	case codes.OK:
		c.Now = "changed at " + human.Time(found.GetUpdatedAt()/1000)
		t, _ := collection.ParseType(found.GetType()) // An empty type name yields TypeString.
		if t == head.Type && bytes.Equal(found.GetValue(), v.Value) {
			c.Now += ", same value with another expiry"
		}
		c.Value, c.Backup = excerpts(readable(t, found.GetValue()), backup)
		return c, nil
	case codes.NotFound: // The key or the tenant does not exist.
		c.Now = "deleted"
	case codes.PermissionDenied: // The admin role permits a restore, but not reading keys.
		c.Now = "deleted or changed; the token does not permit reading it"
	case codes.ResourceExhausted:
		c.Now = "deleted or changed; a limit does not permit reading it now"
	default:
		return c, err
	}
	_, c.Backup = excerpts(nil, backup)
	return c, nil
}

// readable returns a string unchanged, and a collection as the type name followed by the members in JSON.
func readable(t coord.ValueType, value []byte) []byte {
	if t == coord.TypeString {
		return value
	}
	members, _ := collection.ToJSON(t, value) // A damaged collection shows only the type.
	return append([]byte(t.String()+" "), members...)
}

// excerptWidth is the screen width that remains for an excerpt after the label.
const excerptWidth = human.ScreenWidth - len("    backup ")

// excerpts quotes two values for display. If long texts begin alike, the excerpts show the first difference.
func excerpts(a, b []byte) (string, string) {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	from := 0
	if same > excerptWidth/2 {
		from = same - excerptWidth/4
	}
	return excerpt(a, from), excerpt(b, from)
}

// excerpt quotes at most excerptWidth characters of a text, starting at byte from. A binary value yields the size.
func excerpt(value []byte, from int) string {
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) }
	if !utf8.Valid(value) || bytes.ContainsFunc(value, unprintable) {
		return human.Size(int64(len(value)))
	}
	for from > 0 && !utf8.RuneStart(value[from]) {
		from--
	}
	before, after := "", ""
	if from > 0 {
		before = "…"
	}
	text := []rune(string(value[from:min(len(value), from+utf8.UTFMax*excerptWidth)]))
	for {
		quoted := before + human.Quote(string(text)) + after
		if utf8.RuneCountInString(quoted) <= excerptWidth {
			return quoted
		}
		text = text[:min(len(text)-1, excerptWidth)]
		after = "…"
	}
}
