package scripts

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
		bucket = storedScript{from, []byte(strings.Repeat(name, size))}.addTo(bucket)
		got := ""
		for _, s := range decodeBucket(bucket) {
			got += string(s.source[:1])
		}
		if got != want {
			t.Errorf("after adding %s, the bucket has %q, want %q", name, got, want)
		}
	}
	add(fromEval, "a", 1, "a")
	add(fromEval, "b", bucketEvalBytes-1, "ab")
	add(fromEval, "a", 1, "ab")
	add(fromLoad, "a", 1, "ba")
	add(fromEval, "c", 2, "ac")
	add(fromEval, "d", 2*bucketEvalBytes, "ad")
	add(fromLoad, "e", bucketBytes-1, "ae")
	add(fromEval, "f", 1, "ae")
	add(fromLoad, "g", 1, "eg")
	for i := range 2 * bucketScripts {
		bucket = storedScript{fromLoad, fmt.Append(nil, i)}.addTo(bucket)
	}
	if all := decodeBucket(bucket); len(all) != bucketScripts || string(all[0].source) != fmt.Sprint(bucketScripts) {
		t.Errorf("the bucket has %d scripts, beginning with %.10s", len(all), all[0].source)
	}
}
