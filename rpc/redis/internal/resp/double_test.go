package resp

import (
	"strconv"
	"testing"
)

// TestAppendDouble has numbers as Redis 8.8 prints them, from both sides of each change of notation.
func TestAppendDouble(t *testing.T) {
	for _, want := range []string{
		"0", "-0", "inf", "-inf", "nan", "-17", "1.5", "0.30000000000000004", "1000000000000000000",
		"4611686018427387904", "4611686018427389000", "12345678901230000000", "1.00000000001e+19", "1e+19",
		"-1.7976931348623157e+308",
		"0.000001", "1e-7", "-1.5e-7", "0.0012345678", "1.2345678e-4", "9999.1234567", "1.00001234567e+4",
		"1766766174.123456", "5e-324",
	} {
		f, _ := strconv.ParseFloat(want, 64)
		if got := string(AppendDouble([]byte("x"), f)); got != "x"+want {
			t.Errorf("got %s, want x%s", got, want)
		}
	}
}
