package scriptstore

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

func TestBucketIsBounded(t *testing.T) {
	var bucket []byte
	add := func(from protowire.Number, name string, size int, want string) {
		t.Helper()
		bucket = Script{from, []byte(strings.Repeat(name, size))}.addTo(bucket)
		got := ""
		for _, s := range decodeBucket(bucket) {
			got += string(s.Source[:1])
		}
		if got != want {
			t.Errorf("after adding %s, the bucket has %q, want %q", name, got, want)
		}
	}
	add(FromEval, "a", 1, "a")
	add(FromEval, "b", bucketEvalBytes-1, "ab")
	add(FromEval, "a", 1, "ab")
	add(FromLoad, "a", 1, "ba")
	add(FromEval, "c", 2, "ac")
	add(FromEval, "d", 2*bucketEvalBytes, "ad")
	add(FromLoad, "e", bucketBytes-1, "ae")
	add(FromEval, "f", 1, "ae")
	add(FromLoad, "g", 1, "eg")
	for i := range 2 * bucketScripts {
		bucket = Script{FromLoad, fmt.Append(nil, i)}.addTo(bucket)
	}
	if all := decodeBucket(bucket); len(all) != bucketScripts || string(all[0].Source) != fmt.Sprint(bucketScripts) {
		t.Errorf("the bucket has %d scripts, beginning with %.10s", len(all), all[0].Source)
	}
}
