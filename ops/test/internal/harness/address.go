package harness

import (
	"net"
	"strconv"
	"testing"
)

// FreeAddress returns a loopback address that is reserved until the test ends. It is for
// servers whose address must be known before they start. All others listen on port 0.
func FreeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	reserve(t, l.Addr().String())
	return l.Addr().String()
}

// reserve is like Reserve, until the test ends.
func reserve(t *testing.T, address string) {
	release, err := Reserve(address)
	if err != nil {
		t.Error(err)
		return
	}
	t.Cleanup(release)
}

// SplitAddress splits HOST:PORT.
func SplitAddress(t *testing.T, address string) (host string, port int32) {
	t.Helper()
	host, text, err := net.SplitHostPort(address)
	n, portErr := strconv.Atoi(text)
	if err != nil || portErr != nil {
		t.Fatalf("address %q: %v, %v", address, err, portErr)
	}
	return host, int32(n)
}
