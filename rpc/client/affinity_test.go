package client

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestRendezvousAgreesWithTheOtherClients(t *testing.T) {
	var vectors []struct {
		Follow    string
		BestFirst []string `json:"best_first"`
	}
	text, err := os.ReadFile("../../testdata/rendezvous.json")
	if err != nil || json.Unmarshal(text, &vectors) != nil || len(vectors) == 0 {
		t.Fatalf("no vectors in %q: %v", text, err)
	}
	for _, v := range vectors {
		want := []string{v.BestFirst[0], "passthrough:///" + v.BestFirst[1], v.BestFirst[2]}
		for first := range want {
			c, err := Dial(want[first]+","+want[(first+2)%3]+","+want[(first+1)%3], Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			keys := []string{"a", "b", "c"}
			c.affinity.remember("t", keys, "z")
			c.affinity.route("t", keys[1:2], c.conns.Load())
			c.affinity.remember("t", keys[1:2], v.Follow)
			var got []string
			for _, cn := range c.affinity.route("t", keys, c.conns.Load()) {
				got = append(got, cn.cc.Target())
			}
			if !slices.Equal(got, want) {
				t.Errorf("the order for %s is %v, want %v", v.Follow, got, want)
			}
		}
	}
}

func TestAffinityForgets(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var a affinity
		follows := func(key string) bool { return a.route("t", []string{key}, &[]*conn{nil}) != nil }
		for i := range maxFollowed {
			a.remember("t", []string{"busy", fmt.Sprint(i)}, "token")
		}
		if a.reports.Len() != maxFollowed || follows("0") || !follows("1") || !follows("busy") {
			t.Errorf("%d keys are kept, want the %d that were reported last", a.reports.Len(), maxFollowed)
		}
		time.Sleep(followTime)
		if follows("busy") {
			t.Error("an old report still counts")
		}
	})
}
