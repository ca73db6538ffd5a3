package pagetoken

import (
	"errors"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

const secret Secret = "of the cluster"

func afterName(name string) string { return ForQuery(&coord.QueryCursor{Name: name}) }

func TestSealedTokenOpens(t *testing.T) {
	for _, size := range []int{1, 234, 235, 236, maxPageToken - queryHeaderBytes} {
		token := afterName(strings.Repeat("n", size))
		if opened, err := secret.Open("shop", secret.Seal("shop", token)); opened != token || err != nil {
			t.Errorf("a name of %d bytes opens as %q, %v", size, opened, err)
		}
	}
}

func TestSealedTokenHidesTheLengthOfAName(t *testing.T) {
	short := secret.Seal("shop", afterName("n"))
	long := secret.Seal("shop", afterName(strings.Repeat("n", 200)))
	if len(short) != len(long) {
		t.Errorf("the tokens have %d and %d bytes", len(short), len(long))
	}
}

func TestSealedTokensOfOneNameDiffer(t *testing.T) {
	first := secret.Seal("shop", afterName("n"))
	if second := secret.Seal("shop", afterName("n")); first == second {
		t.Errorf("both tokens are %q", first)
	}
}

func TestSealedTokenOpensNowhereElse(t *testing.T) {
	sealed := secret.Seal("shop", afterName("n"))
	for name, c := range map[string]struct {
		secret        Secret
		tenant, token string
		want          error
	}{
		"another tenant":    {secret, "blog", sealed, errPageToken},
		"another cluster":   {"of another", "shop", sealed, errPageToken},
		"a shortened token": {secret, "shop", sealed[:100], errPageToken},
	} {
		if _, err := c.secret.Open(c.tenant, c.token); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
