package loadgen

import (
	"math"
	"math/rand/v2"
	"testing"
)

func TestZipfianKeysFollowTheirLaw(t *testing.T) {
	const n, draws = 1000, 500_000
	z := newZipfKeys(n)
	random := rand.New(rand.NewPCG(1, 2))
	var counts [n]int
	for range draws {
		counts[z.next(random)]++
	}
	zeta := 0.0
	for i := range n {
		zeta += math.Pow(float64(i+1), -zipfSkew)
	}
	// The method is exact for the first two ranks and approximates the others.
	for rank, tolerance := range map[int]float64{0: 0.02, 1: 0.02, 9: 0.15, 99: 0.2} {
		want := draws * math.Pow(float64(rank+1), -zipfSkew) / zeta
		if got := float64(counts[rank]); math.Abs(got-want) > tolerance*want+4*math.Sqrt(want) {
			t.Errorf("rank %d: %v draws, want %.0f", rank, got, want)
		}
	}
	if counts[n-1] == 0 && counts[n-2] == 0 && counts[n-3] == 0 {
		t.Error("the last keys are never drawn")
	}
}

func TestFewZipfianKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for n := 1; n <= 4; n++ {
		z := newZipfKeys(n)
		seen := map[int]bool{}
		for range 1000 {
			seen[z.next(random)] = true
		}
		if len(seen) != n {
			t.Errorf("of %d keys %v are drawn", n, seen)
		}
	}
}

func TestSizesOfValues(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s, err := ParseSizes("10-12")
	if err != nil || s != (Sizes{10, 12}) {
		t.Fatalf("%v, %v", s, err)
	}
	seen := map[int]bool{}
	for range 200 {
		seen[s.pick(random)] = true
	}
	if len(seen) != 3 || !seen[10] || !seen[12] {
		t.Errorf("sizes %v", seen)
	}
	if s, err := ParseSizes("0"); err != nil || s.pick(random) != 0 || s != (Sizes{}) {
		t.Errorf("%v, %v", s, err)
	}
	for _, bad := range []string{"", "x", "-1", "5-", "9-3", "1-99999999"} {
		if _, err := ParseSizes(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
