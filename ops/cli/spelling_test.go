package cli

import (
	"context"
	"strings"
	"testing"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestGetNamesTheOtherSpellingOfAnAbsentKey(t *testing.T) {
	addr := newStore("user/=a1", "", "user/2", "").server().start(t)
	for key, hint := range map[string]string{
		"user/1":   `, but "user/=a1" exists`,
		"user/=a2": `, but "user/2" exists`,
		"user/3":   "",
	} {
		run(t, addr, "", "get", key).expect(t, ExitNotFound, "", "error: key not found"+hint+" (KEY_NOT_FOUND)\n")
	}
}

func TestExplainNamesTheOtherSpellingOfAnAbsentKey(t *testing.T) {
	s := newStore("user/=a1", "", "user/2", "", "user/=a2", "").server()
	s.explain = func(q *pb.ExplainRequest) (*pb.ExplainResponse, error) {
		a := explained("quorum")
		a.Key = q.GetKey()
		return a, nil
	}
	addr := s.start(t)
	for key, want := range map[string]bool{"user/1": true, "user/2": false, "user/3": false} {
		o := run(t, addr, "", "explain", key)
		named := strings.Contains(o.out, `This key is absent, but "user/=a`)
		if o.code != ExitDone || named != want {
			t.Errorf("%s: %+v", key, o)
		}
	}
}

func TestExplainReadsNoLockedKey(t *testing.T) {
	s := &server{
		explain: func(*pb.ExplainRequest) (*pb.ExplainResponse, error) {
			return &pb.ExplainResponse{Key: "user/1", Lock: &pb.ExplainedLock{State: "open"}}, nil
		},
		read: func(_ context.Context, q *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
			t.Errorf("explain has read %s", q.GetKey())
			return new(pb.ReadKeyValueResponse), nil
		},
	}
	if o := run(t, s.start(t), "", "explain", "user/1"); !strings.Contains(o.out, "is locked") {
		t.Errorf("%+v", o)
	}
}
