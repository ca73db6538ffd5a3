package secret

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestSecretNeverShows(t *testing.T) {
	c := struct{ URL Value }{New("swordfish")}
	hidden := struct{ password Value }{New("swordfish")}
	printed := []string{}
	for _, format := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d"} {
		printed = append(printed, fmt.Sprintf(format, c), fmt.Sprintf(format, c.URL), fmt.Sprintf(format, &c),
			fmt.Sprintf(format, hidden))
	}
	j, err := json.Marshal(map[Value]any{New("swordfish"): c})
	if err != nil {
		t.Fatal(err)
	}
	printed = append(printed, string(j), fmt.Sprint(c), c.URL.String())
	for _, s := range printed {
		if strings.Contains(s, "swordfish") || strings.Contains(s, "73776f7264") {
			t.Errorf("shown: %s", s)
		}
	}
	if got := fmt.Sprintf("%s|%s", New("x"), New("")); got != "[redacted]|" {
		t.Errorf("printed %q", got)
	}
}
