// Package tier moves single tests from the quick tier to CI. Whole files move by a build tag, as ops/docs/testing.md
// explains.
package tier

import "testing"

// Long skips a test under the flag -short, which "make test" passes unless LONG is set. The test still runs in
// .ci/run, in "make race", and in a plain "go test". It stays in its package's test program, so CI links no other one.
func Long(t testing.TB) {
	if testing.Short() {
		t.Helper()
		t.Skip("a long test, which runs with: make test LONG=1")
	}
}
