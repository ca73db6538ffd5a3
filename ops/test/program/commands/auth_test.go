//go:build ci || soak

package commands

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// Tokens, limits and the audit log of a running coordinator.
func TestTokens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	write := func(name, text string) string {
		t.Helper()
		if err := os.WriteFile(at(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return at(name)
	}
	const secret = "0123456789abcdef0123456789abcdef"
	token := func(key string, records jwt.MapClaims) string {
		t.Helper()
		records["exp"] = time.Now().Add(time.Hour).Unix()
		made := jwt.NewWithClaims(jwt.SigningMethodHS256, records)
		made.Header["kid"] = "k"
		text, err := made.SignedString([]byte(key))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	admin := write("admin", token(secret, jwt.MapClaims{"sub": "root", "roles": "admin", "tenant_id": "*"}))
	shop := write("shop", token(secret, jwt.MapClaims{"sub": "shop", "tenant_id": "shop"}))
	key := write("key", secret)
	c := harness.StartConfigured(t, "coordinator-1", t.TempDir(), fmt.Sprintf(`
storage { embedded = 3 }
auth {
  jwt {
    key "k" {
      algorithm = "HS256"
      file      = %q
    }
  }
}
audit { file = %q }
`, key, at("audit.jsonl")))
	c.Expect(0, "created", "tenant", "create", "shop", "-token-file", admin)
	c.Expect(0, "created", "tenant", "create", "other", "-token-file", admin)
	c.Expect(1, "unauthenticated", "put", "k", "v", "-tenant", "shop")
	c.Expect(1, "the token lacks the role admin", "tenant", "delete", "shop", "-token-file", shop)
	c.Expect(0, "", "put", "k", "v", "-tenant", "shop", "-token-file", shop)
	c.Expect(1, "forbidden", "put", "k", "v", "-tenant", "other", "-token-file", shop)
	c.Expect(1, "forbidden", "get", "k", "-tenant", "nobody", "-token-file", shop)

	c.Expect(0, "IN FORCE", "tenant", "set-limits", "shop", "-operations", "1", "-token-file", admin)
	c.Expect(0, "1", "tenant", "limits", "shop", "-token-file", admin, "-json")
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, stderr, code := c.Command("get", "k", "-tenant", "shop", "-token-file", shop, "-timeout", "900ms")
		if code == 0 {
			return fmt.Errorf("not limited: %s", stderr)
		}
		return nil
	})
	c.Expect(0, "none", "tenant", "set-limits", "shop", "-operations", "none", "-token-file", admin)
	harness.Eventually(t, harness.StartTimeout, func() error {
		if _, stderr, code := c.Command("get", "k", "-tenant", "shop", "-token-file", shop); code != 0 {
			return fmt.Errorf("limited: %s", stderr)
		}
		return nil
	})

	// After the key is replaced, its tokens are refused, without a restart.
	const next = "fedcba9876543210fedcba9876543210"
	write("key", next)
	c.Cmd.Process.Signal(syscall.SIGHUP)
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, stderr, _ := c.Command("get", "k", "-tenant", "shop", "-token-file", shop)
		if !strings.Contains(stderr, "unauthenticated") {
			return fmt.Errorf("the old token: %s", stderr)
		}
		return nil
	})
	c.Expect(0, "", "get", "k", "-tenant", "shop",
		"-token-file", write("new", token(next, jwt.MapClaims{"tenant_id": "shop"})))

	f, err := os.Open(at("audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var got []string
	for scan := bufio.NewScanner(f); scan.Scan(); {
		var e map[string]string
		err := json.Unmarshal(scan.Bytes(), &e)
		if err != nil || e["time"] == "" || e["peer"] == "" || e["request_id"] == "" || e["key_id"] != "k" {
			t.Errorf("entry %s: %v", scan.Text(), err)
		}
		got = append(got, strings.Join([]string{e["subject"], e["operation"], e["target"], e["outcome"]}, " "))
	}
	want := []string{
		"root CreateTenant shop ok", "root CreateTenant other ok", "shop DeleteTenant shop FORBIDDEN",
		"root SetTenantLimits shop ok", "root SetTenantLimits shop ok",
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("audit log:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if log := c.Output(); strings.Contains(log, secret) || strings.Contains(log, "eyJ") {
		t.Errorf("the log holds a secret:\n%s", log)
	}
}
