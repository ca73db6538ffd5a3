package config

import (
	"fmt"

	"github.com/pairdb/coordinator/backends/secret"
)

// passwordFile decodes password_file, which excludes a password in the same block.
func (b *block) passwordFile(dst *string, password secret.Value) {
	b.inputFile(dst, "password_file")
	if *dst != "" && !password.Empty() {
		b.report(b.attr("password_file").Range, "Password given twice",
			fmt.Sprintf("Keep one of %s and %s.", b.qualify("password"), b.qualify("password_file")))
	}
}

// checkPasswordFiles warns about each password_file that yields no password. Such a file is no fault, because a
// member of a cluster must start without its stores.
func (c *Config) checkPasswordFiles() {
	check := func(path string) {
		if path == "" {
			return
		}
		if _, err := secret.ReadFile(path); err != nil {
			c.Warnings = append(c.Warnings, err.Error())
		}
	}
	if p := c.Metadata.Postgres; p != nil {
		check(p.Pool.PasswordFile)
	}
	for _, store := range c.Idempotency.Blocks() {
		if store.Redis != nil {
			check(store.Redis.PasswordFile)
		}
	}
}
