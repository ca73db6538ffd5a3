package coord

import (
	"testing"
	"time"
)

// leases is a key that only leases use.
type leases struct{ state State }

// run runs an UpdateFunc some time after the last change. It returns the fencing token of a
// lease that was acquired.
func (l *leases) run(update UpdateFunc, after time.Duration) (token int64, response LeaseResponse) {
	l.state.Age += after
	next, got := update(l.state, time.Now())
	response = got.(LeaseResponse)
	if next.Kind == MutationNone {
		return 0, response
	}
	change := ChangeID{Timestamp: l.state.Change.Timestamp + 100, Writer: 1}
	l.state = State{Exists: next.Kind == MutationSet, Value: next.Value, Change: change}
	token = response.Token
	if token == 0 {
		token = change.Timestamp
	}
	return token, response
}

func TestLease(t *testing.T) {
	const ttl = 10 * time.Second
	l := new(leases)
	expect := func(
		what string, update UpdateFunc, after time.Duration, token int64, holder string, left time.Duration,
	) {
		t.Helper()
		got, response := l.run(update, after)
		if response.Err != nil || response.Holder != holder || response.Left != left || got != token {
			t.Fatalf("%s: token %d, %+v; want token %d, or %v left for %q", what, got, response, token, left, holder)
		}
	}
	a := AcquireLease("a", "", ttl)
	b := AcquireLease("b", "", ttl)
	expect("a acquires", a, 0, 100, "", 0)
	expect("b is too early", b, ttl-1, 0, "a", 1)
	expect("a renews in time", a, 0, 100, "", 0)
	expect("a renews again", a, ttl-1, 100, "", 0)
	expect("b is too early again", b, ttl-1, 0, "a", 1)
	expect("b acquires when a's time is over", b, 1, 400, "", 0)
	expect("a is too late", a, 0, 0, "b", ttl)
	expect("a cannot release b's lease", ReleaseLease(100), 0, 0, "b", ttl)
	expect("b renews too late and gets a new token", b, ttl, 500, "", 0)
	expect("an older token releases nothing", ReleaseLease(400), 0, 0, "b", ttl)
	expect("b releases", ReleaseLease(500), 0, 600, "", 0)
	if l.state.Exists {
		t.Fatalf("after the release, the lease is %+v", l.state)
	}
	expect("b releases twice", ReleaseLease(500), 0, 0, "", 0)
	expect("a acquires at once", a, 0, 700, "", 0)
}

// A renewal has an allowance of its own, so it must not be a way to acquire a lease.
func TestRenewalBeginsNoLease(t *testing.T) {
	const ttl = 10 * time.Second
	l := new(leases)
	expect := func(what string, update UpdateFunc, after time.Duration, token int64, want LeaseResponse) {
		t.Helper()
		if got, response := l.run(update, after); got != token || response != want {
			t.Fatalf("%s: token %d, %+v; want token %d, %+v", what, got, response, token, want)
		}
	}
	renew := RenewLease("a", "", 100, ttl)
	ended := LeaseResponse{Ended: true}
	expect("there is no lease", renew, 0, 0, ended)
	expect("a acquires", AcquireLease("a", "", ttl), 0, 100, LeaseResponse{})
	expect("in time", renew, ttl-1, 100, LeaseResponse{Token: 100})
	expect("in time again", renew, ttl-1, 100, LeaseResponse{Token: 100})
	expect("another token", RenewLease("a", "", 99, ttl), 0, 0, ended)
	expect("another holder", RenewLease("b", "", 100, ttl), 0, 0, LeaseResponse{Left: ttl, Holder: "a"})
	expect("too late", renew, ttl, 0, ended)
}

func TestUnknownLeaseFormats(t *testing.T) {
	for _, stored := range []string{"", "\x02", "\x01", "\x01\x80", "\x01\x02", "\x01\x02\xff"} {
		found := State{Exists: true, Value: []byte(stored)}
		for name, update := range map[string]UpdateFunc{
			"acquire": AcquireLease("a", "", time.Minute), "release": ReleaseLease(1),
		} {
			next, response := update(found, time.Now())
			if next.Kind != MutationNone || response.(LeaseResponse).Err == nil {
				t.Errorf("%s accepts %q", name, stored)
			}
		}
	}
}

// A lease without a value has format 1, as do the leases that release 0.1.0 has stored.
func TestLeaseFormats(t *testing.T) {
	for stored, l := range map[string]lease{
		"\x01\x02\x04h": {"h", "", 1, 2}, "\x02\x02\x04\x03abch": {"h", "abc", 1, 2},
	} {
		if got, err := decodeLease([]byte(stored)); err != nil || got != l || string(l.encode()) != stored {
			t.Errorf("%q is %+v, %v; %+v is %q", stored, got, err, l, l.encode())
		}
	}
	for _, damaged := range []string{"\x02\x02\x04", "\x02\x02\x04\x03ab", "\x03\x02\x04"} {
		if l, err := decodeLease([]byte(damaged)); err == nil {
			t.Errorf("%q is %+v", damaged, l)
		}
	}
}
