package loadgen

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// Sizes is a range of value sizes in bytes, all equally likely.
type Sizes struct{ Min, Max int }

// ParseSizes parses "100" or "100-4000".
func ParseSizes(text string) (Sizes, error) {
	low, high, isRange := strings.Cut(text, "-")
	if !isRange {
		high = low
	}
	least, err := strconv.Atoi(low)
	most, err2 := strconv.Atoi(high)
	if err != nil || err2 != nil || least < 0 || most < least || most > coord.MaxValueBytes {
		return Sizes{}, fmt.Errorf(
			"-value-size %q is neither a number of bytes nor a range such as 100-4000; the maximum is %d",
			text, coord.MaxValueBytes)
	}
	return Sizes{least, most}, nil
}

func (s Sizes) pick(random *rand.Rand) int { return s.Min + random.IntN(s.Max-s.Min+1) }

// keys chooses the key of the next request from n keys.
type keys interface {
	// next returns a key index in [0, n). Concurrent calls must use different random sources.
	next(*rand.Rand) int
}

type uniformKeys int

func (n uniformKeys) next(random *rand.Rand) int { return random.IntN(int(n)) }

// zipfSkew is the exponent that YCSB and most load generators use. With
// 10,000 keys, the most popular key gets a tenth of the requests.
const zipfSkew = 0.99

// zipfKeys draws the key of rank r, starting at 0, with a probability proportional to
// 1/(r+1)^skew, by the method of Gray et al., "Quickly Generating Billion-Record
// Synthetic Databases", 1994.
type zipfKeys struct {
	n          float64
	alpha      float64
	zeta       float64 // zeta is the sum of 1/i^skew for i from 1 to n.
	eta        float64
	secondUpTo float64 // secondUpTo is the cumulative probability of the first two keys, times zeta.
}

func newZipfKeys(n int) *zipfKeys {
	z := &zipfKeys{n: float64(n), alpha: 1 / (1 - zipfSkew)}
	for i := range n {
		z.zeta += math.Pow(float64(i+1), -zipfSkew)
	}
	z.secondUpTo = 1 + math.Pow(0.5, zipfSkew)
	z.eta = (1 - math.Pow(2/z.n, 1-zipfSkew)) / (1 - z.secondUpTo/z.zeta)
	return z
}

func (z *zipfKeys) next(random *rand.Rand) int {
	u := random.Float64()
	switch part := u * z.zeta; {
	case part < 1 || z.n < 2:
		return 0
	case part < z.secondUpTo || z.n < 3:
		return 1
	}
	return min(int(z.n*math.Pow(z.eta*u-z.eta+1, z.alpha)), int(z.n)-1)
}
