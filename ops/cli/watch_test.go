package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// WatchKeys sends the messages of the next watch. After the last watch, the user interrupts the command.
func (s *server) WatchKeys(q *pb.WatchKeysRequest, stream grpc.ServerStreamingServer[pb.WatchKeysResponse]) error {
	messages, err := s.watch(q)
	for _, m := range messages {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return err
}

func TestWatch(t *testing.T) {
	watches := [][]*pb.WatchKeysResponse{
		{
			{
				Resync: true,
				Changes: []*pb.KeyChange{
					{Key: "a", Value: []byte("1\n"), Version: "v1", UpdatedAt: 5}, {Key: "b", ValueOmitted: true},
				},
			},
			{ResumeToken: "t1"},
			{ResumeToken: "t2", Changes: []*pb.KeyChange{{Key: "a", Deleted: true, Version: "v2"}}},
		},
		{
			{
				ResumeToken: "t3",
				Changes: []*pb.KeyChange{
					{Key: "c", Value: []byte{0xff}, ExpiresAtMs: 7}, {Key: "d", Deleted: true, Expired: true},
				},
			},
		},
	}
	for line, want := range map[string]struct{ out, stderr string }{
		"watch -values -prefix p": {
			"exists a \"1\\n\"\nexists b (the value is too large)\ndeleted a\nstored c \"\\xff\"\nexpired d\n",
			"waiting for changes\n",
		},
		"watch -json -values -prefix p": {
			`{"key":"a","value":"MQo=","version":"v1","deleted":false,"updated_at":5,"value_omitted":false,"expires_at_ms":0,"expired":false,"resync":true}
{"key":"b","value":"","version":"","deleted":false,"updated_at":0,"value_omitted":true,"expires_at_ms":0,"expired":false,"resync":true}
{"key":"a","value":"","version":"v2","deleted":true,"updated_at":0,"value_omitted":false,"expires_at_ms":0,"expired":false,"resync":false}
{"key":"c","value":"/w==","version":"","deleted":false,"updated_at":0,"value_omitted":false,"expires_at_ms":7,"expired":false,"resync":false}
{"key":"d","value":"","version":"","deleted":true,"updated_at":0,"value_omitted":false,"expires_at_ms":0,"expired":true,"resync":false}
`, "",
		},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		var tokens []string
		addr := (&server{watch: func(q *pb.WatchKeysRequest) ([]*pb.WatchKeysResponse, error) {
			if q.GetPrefix() != "p" || !q.GetIncludeValues() || q.GetFromNow() || q.GetTenantId() != "default" {
				t.Errorf("%s: sent %v", line, q)
			}
			tokens = append(tokens, q.GetResumeToken())
			if len(tokens) > len(watches) {
				interrupt()
				return nil, nil
			}
			return watches[len(tokens)-1], failure(codes.Unavailable, "SHUTTING_DOWN", "", "shutting down")
		}}).start(t)
		t.Setenv("COORDINATOR_ADDR", addr)
		var out, stderr bytes.Buffer
		code := Run(ctx, strings.Fields(line), Env{Stdout: &out, Stderr: &stderr})
		outcome{code, out.String(), stderr.String()}.expect(t, 0, want.out, want.stderr)
		if got := strings.Join(tokens, ","); got != ",t2,t3" {
			t.Errorf("%s: continued after %s", line, got)
		}
	}
}

func TestWatchListsAgainOnlyIfAsked(t *testing.T) {
	messages := []*pb.WatchKeysResponse{
		{Resync: true, Changes: []*pb.KeyChange{{Key: "a"}}}, {ResumeToken: "t1"},
		{Resync: true, Changes: []*pb.KeyChange{{Key: "b"}}}, {ResumeToken: "t2"},
	}
	addr := (&server{watch: func(q *pb.WatchKeysRequest) ([]*pb.WatchKeysResponse, error) {
		return messages, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "tenant not found")
	}}).start(t)

	o := run(t, addr, "", "watch")
	if o.code != ExitFailed || o.out != "exists a\n" || !strings.Contains(o.stderr, "-relist (CHANGES_MISSED)") {
		t.Errorf("without -relist: %+v", o)
	}
	if o := run(t, addr, "", "watch", "-relist"); o.out != "reset\nexists a\nsynced\nreset\nexists b\nsynced\n" {
		t.Errorf("with -relist: %+v", o)
	}
}

// Without -values, an object does not look like that of an empty value.
func TestWatchWithoutValues(t *testing.T) {
	var out strings.Builder
	keys := &keyCommands{out: &terminal{json: true}}
	for _, change := range []client.Change{{Key: "a"}, {Key: "b", Deleted: true}} {
		if err := keys.printChange(&out, "", &change, false); err != nil {
			t.Fatal(err)
		}
	}
	got := out.String()
	if strings.Count(got, `"value_omitted":true`) != 1 ||
		!strings.Contains(got, `"deleted":true,"updated_at":0,"value_omitted":false`) {
		t.Error(got)
	}
}

func TestWatchOfAbsentTenant(t *testing.T) {
	addr := (&server{watch: func(q *pb.WatchKeysRequest) ([]*pb.WatchKeysResponse, error) {
		if !q.GetFromNow() {
			t.Errorf("sent %v", q)
		}
		return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "tenant not found")
	}}).start(t)
	run(t, addr, "", "watch", "-from-now").expect(t, 3, "", "error: tenant not found (TENANT_NOT_FOUND)\n")
}
