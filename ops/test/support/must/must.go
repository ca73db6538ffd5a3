// Package must ends a test when a step fails that the rest of the test depends on.
// Like [testing.T.Fatal], its functions belong on the test's own goroutine.
package must

import (
	"testing"
	"time"
)

// Succeed ends the test if err is not nil.
func Succeed(t testing.TB, err error) {
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}

// Value takes the results of a call, and returns a function that gives the value or ends the test:
//
//	text := must.Value(os.ReadFile(name))(t)
func Value[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		Succeed(t, err)
		return value
	}
}

// Eventually polls until met returns true, in real or virtual time. After a minute, it ends the test
// with what, which describes the condition.
func Eventually(t testing.TB, what string, met func() bool) {
	t.Helper()
	began := time.Now()
	for !met() {
		waited := time.Since(began)
		if waited > time.Minute {
			t.Fatalf("not within a minute: %s", what)
		}
		// The pauses grow, so that a long wait takes few polls.
		time.Sleep(time.Millisecond + waited/20)
	}
}
