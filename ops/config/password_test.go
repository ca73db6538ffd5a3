package config

import (
	"strings"
	"testing"
)

func TestPasswordFile(t *testing.T) {
	c := mustParse(t, Source{Env: environment("DATABASE_PASSWORD", "a", "REDIS_PASSWORD", "b")}, `
metadata "postgres" { password_file = "/missing/postgres" }
idempotency "redis" { password_file = "/missing/redis" }
`)
	warnings := strings.Join(c.Warnings, "\n")
	for _, want := range []string{"/missing/postgres", "/missing/redis", "DATABASE_PASSWORD", "REDIS_PASSWORD"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("no warning names %s: %s", want, warnings)
		}
	}
	const both = "{\n password = \"a\"\n password_file = \"b\"\n}"
	for text, want := range map[string]string{
		`metadata "postgres" ` + both: "Password given twice",
		`idempotency "redis" ` + both: "Password given twice",
	} {
		_, err := parse(Source{Path: "a.hcl", Dev: true}, []byte(text))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
