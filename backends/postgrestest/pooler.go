package postgrestest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// Pooler starts a PgBouncer in transaction mode for the server, and returns the database's URL through PgBouncer.
// PgBouncer ends with the test. Settings are further lines of PgBouncer's configuration.
func (s *Server) Pooler(tb testing.TB, databaseURL string, settings ...string) string {
	tb.Helper()
	binary, err := exec.LookPath("pgbouncer")
	if err != nil {
		binary = "/usr/sbin/pgbouncer" // Debian's directory may not be on the PATH.
		if !runnable(binary) {
			absent(tb, fmt.Errorf("no pgbouncer (Debian: apt-get install pgbouncer): %w", err))
		}
	}
	u, err := url.Parse(databaseURL)
	if err != nil {
		tb.Fatal("start pgbouncer: the database's URL cannot be parsed")
	}
	port, err := freePort()
	if err != nil {
		tb.Fatal(err)
	}
	u.Host = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	dir, err := os.MkdirTemp("", "pairdb-pgbouncer-")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			tb.Error(err)
		}
	})
	// Given a plain password, PgBouncer would derive the secret at each login,
	// in the thread that serves all statements.
	secret, err := s.scramSecret()
	if err != nil {
		tb.Fatal(err)
	}
	users := filepath.Join(dir, "users")
	config := filepath.Join(dir, "ini")
	output := filepath.Join(dir, "log")
	lines := append([]string{
		"[databases]", fmt.Sprintf("* = host=127.0.0.1 port=%d", s.port),
		"[pgbouncer]", "listen_addr = 127.0.0.1", fmt.Sprintf("listen_port = %d", port), "unix_socket_dir =",
		"auth_type = scram-sha-256", "auth_file = " + users, "pool_mode = transaction", "default_pool_size = 3",
	}, settings...)
	for name, text := range map[string]string{
		users: fmt.Sprintf("%q %q\n", User, secret), config: strings.Join(lines, "\n") + "\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			tb.Fatal(err)
		}
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		tb.Fatal(err)
	}
	log, err := os.Create(output)
	if err != nil {
		tb.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(binary, config)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.credential, Setpgid: true}
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}
	p := &process{pid: cmd.Process.Pid, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // The log has the reason for the exit.
		close(p.exited)
	}()
	tb.Cleanup(func() {
		if err := p.end(syscall.SIGTERM); err != nil {
			tb.Error(err)
		}
	})
	if err := p.watch(s.credential, dir); err != nil {
		tb.Fatal(err)
	}
	for deadline := time.Now().Add(timeout); ; time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		conn, err := pgx.Connect(ctx, u.String())
		if err == nil {
			err = conn.Close(ctx)
		}
		cancel()
		if err == nil {
			return u.String()
		}
		if time.Now().After(deadline) {
			text, _ := os.ReadFile(output) // The log may be missing.
			tb.Fatalf("pgbouncer does not start: %v\n%s", err, text)
		}
	}
}

// scramSecret returns the password of User in the form in which the server stores it.
func (s *Server) scramSecret() (secret string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, s.url(admin, admin))
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	err = conn.QueryRow(ctx, "SELECT rolpassword FROM pg_authid WHERE rolname = $1", User).Scan(&secret)
	return secret, err
}
