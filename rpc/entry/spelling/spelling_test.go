package spelling

import (
	"strings"
	"testing"
)

func TestOthersSpellEachIntegerBothWays(t *testing.T) {
	for key, want := range map[string]string{
		"user/1":                "user/=a1",
		"user/=b17":             "user/17",
		"0":                     "=a0",
		"t/-42/x":               "t/=-y57/x",
		"t/=-y57":               "t/-42",
		"1/2":                   "=a1/=a2 =a1/2 1/=a2",
		"=a1/2":                 "=a1/=a2 1/=a2 1/2",
		"1/2/3/=a4":             "=a1/=a2/=a3/=a4 1/2/3/4",
		"user/ada":              "",
		"007/+7/-0/1.0/{7}/u:7": "",
		"=b1/=a/=/=-z/~3Da1":    "",
		"9223372036854775808":   "",
	} {
		if got := strings.Join(Others(key), " "); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
}
