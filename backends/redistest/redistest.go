// Package redistest runs Redis servers for tests from the binaries on the machine. Each server listens on a free
// port of 127.0.0.1 and has a separate directory. A server keeps the port and the files when a test stops, kills,
// pauses or restarts the server.
//
// If redis-server is missing, a test is skipped with a message, or fails if the environment has CI=true.
// A server ends with the test and, on Linux, with the test's process.
package redistest

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	driver "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// Options describe a server. The zero value is a single server without a password, TLS or
// persistence.
type Options struct {
	Binary     string // The default is redis-server on the PATH.
	Password   string
	AppendOnly bool    // AppendOnly keeps data across Restart, with appendfsync always.
	ReplicaOf  *Server // ReplicaOf is the primary, which must have the same password.
	TLS        bool    // TLS accepts only TLS, with a certificate that Server.ClientTLS trusts.
	// A non-nil MutualTLS makes the server accept only TLS with client certificates. Settings name the server's
	// certificate files, and MutualTLS returns the configuration of a client.
	MutualTLS func() *tls.Config
	// Settings are further lines of the configuration file.
	Settings []string
	// Dir is the directory of the server's files. Launch requires Dir, and Start creates a directory by default.
	Dir string
}

// ErrNoBinary means that there is no redis-server on the machine.
var ErrNoBinary = errors.New("redis-server is not on the PATH (apt-get install redis-server)")

// timeout bounds starting and stopping a server.
const timeout = 15 * time.Second

// Server is a Redis server, or a Sentinel, in a separate process. The methods
// must not be called concurrently, except Addr, Do and ClientTLS.
type Server struct {
	opts     Options
	binary   string
	sentinel bool
	port     int
	client   *tls.Config

	mu      sync.Mutex
	process *process // process is nil while the server is down.
}

// Start starts a server that ends with the test.
func Start(t testing.TB, opts Options) *Server {
	t.Helper()
	if opts.Dir == "" {
		opts.Dir = t.TempDir()
	}
	return started(t, func() (*Server, error) { return Launch(opts) })
}

// started calls launch and stops the server when the test ends.
func started(t testing.TB, launch func() (*Server, error)) *Server {
	t.Helper()
	s, err := launch()
	if errors.Is(err, ErrNoBinary) && os.Getenv("CI") != "true" {
		fmt.Fprintf(os.Stderr, "SKIPPED %s: %v\n", t.Name(), err)
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Launch starts a server that the caller must stop. TestMain uses Launch for a server that all tests share.
func Launch(opts Options) (*Server, error) {
	return launch(&Server{opts: opts})
}

// portTries bounds the attempts with another port, if a process takes the port first.
const portTries = 5

func launch(s *Server) (*Server, error) {
	binary, err := exec.LookPath(cmp.Or(s.opts.Binary, "redis-server"))
	if err != nil {
		return nil, ErrNoBinary
	}
	s.binary = binary
	if s.opts.Dir == "" {
		return nil, errors.New("start redis-server: Options.Dir is empty")
	}
	if s.opts.TLS {
		if s.client, err = writeCertificate(s.opts.Dir); err != nil {
			return nil, fmt.Errorf("start redis-server: %w", err)
		}
	}
	for range portTries {
		if s.port, err = freePort(); err != nil {
			return nil, fmt.Errorf("start redis-server: %w", err)
		}
		if err = s.Restart(); err == nil {
			return s, nil
		}
	}
	return nil, err
}

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}

// Addr returns the server's HOST:PORT, which never changes.
func (s *Server) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port)) }

// ClientTLS returns the configuration of a client, or nil if the server has no TLS.
func (s *Server) ClientTLS() *tls.Config {
	if s.opts.MutualTLS != nil {
		return s.opts.MutualTLS()
	}
	return s.client.Clone()
}

// Restart starts a server that is down, and returns when the server has loaded the data and responds.
func (s *Server) Restart() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		return errors.New("start redis-server: it is running")
	}
	file := filepath.Join(s.opts.Dir, "redis.conf")
	args := []string{file}
	if s.sentinel {
		args = append(args, "--sentinel")
	}
	// A Sentinel stores state in the configuration file, which must therefore be kept.
	if _, err := os.Stat(file); !s.sentinel || err != nil {
		if err := os.WriteFile(file, []byte(s.config()), 0o600); err != nil {
			return fmt.Errorf("start redis-server: %w", err)
		}
	}
	p, err := startProcess(s.binary, args, s.opts.Dir)
	if err != nil {
		return fmt.Errorf("start redis-server: %w", err)
	}
	if err := s.await(p); err != nil {
		p.signal(syscall.SIGKILL)
		<-p.done
		return fmt.Errorf("start redis-server on %s: %w\n%s", s.Addr(), err, p.output())
	}
	s.process = p
	return nil
}

func (s *Server) config() string {
	lines := []string{
		"bind 127.0.0.1", "daemonize no", "dir " + strconv.Quote(s.opts.Dir), "loglevel notice",
		"port " + strconv.Itoa(s.port),
	}
	if s.opts.TLS {
		lines[len(lines)-1] = "port 0"
		lines = append(lines, "tls-port "+strconv.Itoa(s.port), "tls-auth-clients no",
			"tls-cert-file "+certFile, "tls-key-file "+keyFile, "tls-ca-cert-file "+certFile)
	}
	if s.opts.MutualTLS != nil {
		lines[len(lines)-1] = "port 0"
		lines = append(lines, "tls-port "+strconv.Itoa(s.port), "tls-auth-clients yes")
	}
	if s.opts.Password != "" {
		lines = append(lines, "requirepass "+strconv.Quote(s.opts.Password))
	}
	if !s.sentinel {
		lines = append(lines, `save ""`, "repl-diskless-sync-delay 0")
		if s.opts.Password != "" {
			lines = append(lines, "masterauth "+strconv.Quote(s.opts.Password))
		}
	}
	if s.opts.AppendOnly {
		lines = append(lines, "appendonly yes", "appendfsync always")
	}
	if primary := s.opts.ReplicaOf; primary != nil {
		lines = append(lines, "replicaof 127.0.0.1 "+strconv.Itoa(primary.port))
	}
	lines = append(lines, s.opts.Settings...)
	return strings.Join(lines, "\n") + "\n"
}

// await waits until the server responds to PING, and until a replica receives changes from the primary.
func (s *Server) await(p *process) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for {
		_, err := s.Do(ctx, "PING")
		if err == nil && s.opts.ReplicaOf != nil {
			err = s.awaitStream(ctx)
		}
		if err == nil {
			return nil
		}
		select {
		case <-p.done:
			return errors.New("it has ended")
		case <-ctx.Done():
			return err
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// awaitStream fails unless a message from the primary arrives at the replica. A primary
// reports a replica as online some time before sending changes to the replica.
func (s *Server) awaitStream(ctx context.Context) error {
	primary := s.opts.ReplicaOf
	if _, err := primary.Do(ctx, "PUBLISH", "redistest", "ping"); err != nil {
		return err
	}
	sent, err := primary.replicationOffset(ctx, "master_repl_offset")
	if err != nil {
		return err
	}
	for range 10 {
		online, err := primary.Do(ctx, "INFO", "replication")
		if err != nil {
			return err
		}
		received, err := s.replicationOffset(ctx, "slave_repl_offset")
		if err != nil {
			return err
		}
		if received >= sent && strings.Contains(fmt.Sprint(online), fmt.Sprintf("port=%d,state=online", s.port)) {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
	return errors.New("it receives no changes from its primary")
}

func (s *Server) replicationOffset(ctx context.Context, name string) (int64, error) {
	info, err := s.Do(ctx, "INFO", "replication")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(fmt.Sprint(info)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), name+":"); ok {
			return strconv.ParseInt(value, 10, 64)
		}
	}
	return 0, fmt.Errorf("INFO has no %s", name)
}

// Do sends a command on a new connection and returns the response with the types of
// go-redis.
func (s *Server) Do(ctx context.Context, args ...any) (any, error) {
	fail := func(err error) (any, error) { return nil, fmt.Errorf("%v on %s: %w", args[0], s.Addr(), err) }
	// If the server is down, the driver would dial again and again, and write to standard
	// error.
	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", s.Addr())
	if err != nil {
		return fail(err)
	}
	_ = conn.Close()
	client := driver.NewClient(&driver.Options{
		Addr: s.Addr(), Password: s.opts.Password, TLSConfig: s.ClientTLS(), MaxRetries: -1, DialerRetries: 1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	defer client.Close()
	response, err := client.Do(ctx, args...).Result()
	if err != nil {
		return fail(err)
	}
	return response, nil
}

// Stop shuts the server down (SIGTERM), even if paused, and waits for the exit. A server that is down is no error.
func (s *Server) Stop() error {
	return s.end(syscall.SIGCONT, syscall.SIGTERM)
}

// Kill kills the server (SIGKILL) and waits for the exit.
func (s *Server) Kill() error { return s.end(syscall.SIGKILL) }

func (s *Server) end(signals ...syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.process
	if p == nil {
		return nil
	}
	s.process = nil
	deadline := time.After(timeout)
	for {
		// Redis ignores SIGTERM while writing the first append-only file.
		for _, signal := range signals {
			p.signal(signal)
		}
		select {
		case <-p.done:
			return nil
		case <-time.After(200 * time.Millisecond):
			continue
		case <-deadline:
		}
		p.signal(syscall.SIGKILL)
		<-p.done
		return fmt.Errorf("redis-server on %s had to be killed\n%s", s.Addr(), p.output())
	}
}

// Pause suspends the server (SIGSTOP). Connections stay open, but get no response until Resume.
func (s *Server) Pause() error { return s.send(syscall.SIGSTOP) }

// Resume continues a paused server.
func (s *Server) Resume() error { return s.send(syscall.SIGCONT) }

func (s *Server) send(signal syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		return fmt.Errorf("redis-server on %s is down", s.Addr())
	}
	s.process.signal(signal)
	return nil
}
