package entry

import (
	"fmt"
	"testing"
	"time"
)

// Records store these hashes of the JSON of Go structs, so a renamed field would turn retries into conflicts.
func TestFingerprintsAreThoseOfStoredRecords(t *testing.T) {
	for want, f := range map[string]form{
		"75136ce561c358fd9dcdd257d0587de1": {increment: &Increment{Delta: 5}},
		"13f3f5fade406655432b06d54ee817b3": {condition: Condition{Kind: ConditionAbsent}, value: []byte("v")},
		"84c429c5f6570b075baf47befbec29bc": {
			condition: Condition{Kind: ConditionVersion, Version: "1.2.3"}, deletes: true,
		},
		"9ee05d3f7a40fdad2b10e8da56037bdf": {
			condition: Condition{OneOf: &Versions{List: []string{"1.2.3"}}, NoneOf: &Versions{All: true}},
			expiry:    Expiry{Kind: ExpiryKeep},
		},
		"272d726fd8f48368e6954749a50e7c79": {
			condition: Condition{Kind: ConditionPresent}, expiry: Expiry{Kind: ExpiryAfter, Time: time.Minute},
		},
	} {
		if got, err := f.fingerprint(); err != nil || fmt.Sprintf("%x", got) != want {
			t.Errorf("got %x, %v; want %s", got, err, want)
		}
	}
}
