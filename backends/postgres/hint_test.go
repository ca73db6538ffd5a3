package postgres

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// hintGroup returns hints for n keys that no other group has.
func hintGroup(node string, group, n int, value []byte) []coord.Hint {
	hints := make([]coord.Hint, n)
	for i := range hints {
		key := fmt.Sprintf("customer-%d/order-%d", group, i)
		hints[i] = coord.Hint{
			Node: node, Keyspace: "shop", Key: key, Token: ring.KeyToken("shop", key),
			Version: coord.Version{Head: head(int64(group + 1)), Value: value},
			Since:   time.Unix(0, int64(group*n+i)),
		}
	}
	return hints
}

func BenchmarkPutHints(b *testing.B) {
	s, err := Open(b.Context(), Options{URL: postgrestest.Shared(b).Database(b), MaxHints: math.MaxInt64, MaxHintBytes: math.MaxInt64})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	value := make([]byte, 100)
	for group := 0; b.Loop(); group++ {
		if err := s.PutHints(b.Context(), "c1", hintGroup("n1", group, 1000, value)); err != nil {
			b.Fatal(err)
		}
	}
}
