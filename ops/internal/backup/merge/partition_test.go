package merge

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
)

func TestChainMergesInTheOrderOfTheRule(t *testing.T) {
	// The last two keys have the same token.
	keys := []string{"a", "a{1}", "a{2}", "b{1}", "b{2}", "c{3}", "{p}701cee2164b2", "{p}87cfed9f395c"}
	for _, moment := range []int64{0, 1} {
		full := backuptest.TaggedFile(t, "tag", moment, 1, keys)
		for _, key := range keys {
			want := strings.Replace("t/"+strings.Join(keys, "=1 t/")+"=1", key+"=1", key+"=2", 1)
			changed := backuptest.TaggedFile(t, "tag", moment, 2, []string{key})
			if got := chained(t, []string{"t"}, full, changed); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		}
	}

	files := [][]byte{backuptest.TaggedFile(t, "", 1, 1, keys), backuptest.TaggedFile(t, "", 2, 2, keys[:3])}
	c := NewChain(backuptest.Readers(t, files)...)
	_, err := c.Tenant("t")
	if err == nil {
		_, err = c.Next()
	}
	if !strings.Contains(fmt.Sprint(err), "out of order") {
		t.Errorf("files without their rule: %v", err)
	}
}
