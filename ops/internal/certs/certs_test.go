package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func makeDev(t *testing.T) Dev {
	t.Helper()
	d, err := WriteDev(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// echo starts a server that sends all input back, and returns its address.
func echo(t *testing.T, c *Credentials) string {
	t.Helper()
	lis := must.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { lis.Close() })
	go func() {
		for {
			raw, err := lis.Accept()
			if err != nil {
				return
			}
			go func() {
				defer raw.Close()
				conn, _, err := c.ServerHandshake(raw)
				if err != nil {
					// Closing with unread data would reset the connection, and the client might
					// not receive the reason.
					io.Copy(io.Discard, raw)
					return
				}
				io.Copy(conn, conn)
			}()
		}
	}()
	return lis.Addr().String()
}

// connect connects and exchanges a byte. With TLS 1.3, a server's rejection of a
// client's certificate is visible only when the client reads.
func connect(t *testing.T, c *Credentials, address string) (net.Conn, error) {
	t.Helper()
	raw := must.Value(net.Dial("tcp", address))(t)
	t.Cleanup(func() { raw.Close() })
	raw.SetDeadline(time.Now().Add(10 * time.Second))
	conn, _, err := c.ClientHandshake(context.Background(), address, raw)
	if err != nil {
		return nil, err
	}
	return conn, ping(conn)
}

func ping(conn net.Conn) error {
	if _, err := conn.Write([]byte("x")); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, 1))
	return err
}

func TestWhoMayConnect(t *testing.T) {
	ours := makeDev(t)
	others := makeDev(t)
	storage := must.Value(NewServer(Files{
		Cert: ours.StorageCert, Key: ours.StorageKey, CA: ours.CA, Names: []string{CoordinatorName},
	}))(t)
	anyone := must.Value(NewServer(Files{Cert: ours.ServerCert, Key: ours.ServerKey}))(t)
	atStorage := echo(t, storage)
	atAnyone := echo(t, anyone)
	for name, c := range map[string]struct {
		address string
		client  Files
		fault   string // empty: may connect
	}{
		"coordinator to storage": {
			atStorage, Files{CA: ours.CA, Cert: ours.CoordinatorCert, Key: ours.CoordinatorKey}, "",
		},
		"application to storage": {
			atStorage, Files{CA: ours.CA, Cert: ours.ClientCert, Key: ours.ClientKey}, "bad certificate",
		},
		"storage node to storage": {
			atStorage, Files{CA: ours.CA, Cert: ours.StorageCert, Key: ours.StorageKey}, "bad certificate",
		},
		"server's certificate to storage": {
			atStorage, Files{CA: ours.CA, Cert: ours.ServerCert, Key: ours.ServerKey}, "bad certificate",
		},
		"nobody to storage": {atStorage, Files{CA: ours.CA}, "certificate required"},
		"another's coordinator": {
			atStorage, Files{CA: ours.CA, Cert: others.CoordinatorCert, Key: others.CoordinatorKey},
			"unknown certificate authority",
		},
		"anyone to a server without CA": {atAnyone, Files{CA: ours.CA}, ""},
		"a server that is not trusted":  {atAnyone, Files{CA: others.CA}, "signed by unknown authority"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := connect(t, must.Value(NewClient(c.client))(t), c.address)
			if (c.fault == "" && err != nil) ||
				(c.fault != "" && (err == nil || !strings.Contains(err.Error(), c.fault))) {
				t.Errorf("got %v, want %q", err, c.fault)
			}
		})
	}
}

func TestOldProtocolIsRejected(t *testing.T) {
	d := makeDev(t)
	address := echo(t, must.Value(NewServer(Files{Cert: d.ServerCert, Key: d.ServerKey}))(t))
	for version, ok := range map[uint16]bool{tls.VersionTLS11: false, tls.VersionTLS12: true, tls.VersionTLS13: true} {
		conn, err := tls.Dial("tcp", address, &tls.Config{
			InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: version, NextProtos: []string{"h2"},
		})
		if err == nil {
			conn.Close()
		}
		if (err == nil) != ok {
			t.Errorf("version %#x: %v, want it to succeed: %v", version, err, ok)
		}
	}
}

func copyFile(t *testing.T, to, from string) {
	t.Helper()
	text := must.Value(os.ReadFile(from))(t)
	// Atomic, so that no reader sees an incomplete file.
	if err := errors.Join(os.WriteFile(to+".new", text, 0o600), os.Rename(to+".new", to)); err != nil {
		t.Fatal(err)
	}
}

// A watched server loads new certificates and authorities. It keeps the old
// ones while the files are invalid, and keeps all connections.
func TestReload(t *testing.T) {
	before := makeDev(t)
	after := makeDev(t)
	dir := t.TempDir()
	files := Files{Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	copyFile(t, files.Cert, before.ServerCert)
	copyFile(t, files.Key, before.ServerKey)
	copyFile(t, files.CA, before.CA)
	server := must.Value(NewServer(files))(t)
	address := echo(t, server)
	oldClient := must.Value(NewClient(Files{CA: before.CA, Cert: before.ClientCert, Key: before.ClientKey}))(t)
	newClient := must.Value(NewClient(Files{CA: after.CA, Cert: after.ClientCert, Key: after.ClientKey}))(t)

	loaded := make(chan string, 8)
	failed := make(chan error, 8)
	w := &Watcher{
		Interval: 5 * time.Millisecond,
		Loaded:   func(what string) { loaded <- what }, Failed: func(_ string, err error) { failed <- err },
	}
	w.Add("server.tls", server)
	ctx, stop := context.WithCancel(context.Background())
	ran := make(chan struct{})
	now := make(chan os.Signal, 1)
	go func() { defer close(ran); w.Run(ctx, now) }()
	defer func() { stop(); <-ran }()

	open, err := connect(t, oldClient, address)
	if err != nil {
		t.Fatal(err)
	}
	copyFile(t, files.Cert, after.ServerCert) // and not yet its key
	select {
	case err := <-failed:
		if !strings.Contains(err.Error(), files.Cert) {
			t.Errorf("the fault %v does not name the file", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("a certificate without its key was not noticed")
	}
	if _, err := connect(t, oldClient, address); err != nil {
		t.Errorf("while the files are at fault: %v", err)
	}
	copyFile(t, files.Key, after.ServerKey)
	copyFile(t, files.CA, after.CA)
	deadline := time.After(10 * time.Second)
	for {
		if _, err := connect(t, newClient, address); err == nil {
			break
		}
		select {
		case <-loaded:
		case <-deadline:
			t.Fatal("the new files were not read")
		}
	}
	if _, err := connect(t, oldClient, address); err == nil {
		t.Error("the old authority is still trusted")
	}
	if err := ping(open); err != nil {
		t.Errorf("a connection that was open: %v", err)
	}
	for len(loaded) > 0 {
		<-loaded
	}
	now <- os.Interrupt
	select {
	case <-loaded:
	case <-time.After(10 * time.Second):
		t.Error("a signal did not make it read the files")
	}
}

// Replacing a file by one with the same size and time is detected.
func TestReloadOfAFileThatLooksTheSame(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	when := time.Unix(1, 0)
	write := func(text string) {
		t.Helper()
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, when, when)); err != nil {
			t.Fatal(err)
		}
	}
	write("before")
	w := &Watcher{}
	w.Add("key", source{path})
	var loaded int
	w.Loaded = func(string) { loaded++ }
	w.reload(false)
	if loaded != 0 {
		t.Error("what had not changed was read again")
	}
	write("behind")
	w.reload(false)
	if loaded != 1 {
		t.Errorf("loaded %d times, want once", loaded)
	}
}

// source is a file that is always valid.
type source struct{ path string }

func (s source) Paths() []string { return []string{s.path} }
func (s source) Reload() error   { return nil }

func TestFaults(t *testing.T) {
	d := makeDev(t)
	for name, c := range map[string]struct {
		files Files
		fault string
	}{
		"no certificate": {Files{CA: d.CA}, "needs a certificate"},
		"another's key":  {Files{Cert: d.ServerCert, Key: d.ClientKey}, d.ClientKey},
		"absent file":    {Files{Cert: d.ServerCert + "x", Key: d.ServerKey}, d.ServerCert + "x"},
		"authority is a key": {
			Files{Cert: d.ServerCert, Key: d.ServerKey, CA: d.ServerKey}, "contains no PEM certificate",
		},
		"a directory": {Files{Cert: d.ServerCert, Key: filepath.Dir(d.ServerKey)}, "not a regular file"},
	} {
		if _, err := NewServer(c.files); err == nil || !strings.Contains(err.Error(), c.fault) {
			t.Errorf("%s: %v, want %q", name, err, c.fault)
		}
	}
	if info := must.Value(os.Stat(d.ServerKey))(t); info.Mode().Perm() != 0o600 {
		t.Errorf("a key's mode is %v", info.Mode())
	}
}

func TestDialTLS(t *testing.T) {
	d := makeDev(t)
	lis := must.Value(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{must.Value(tls.LoadX509KeyPair(d.ServerCert, d.ServerKey))(t)},
	}))(t)
	defer lis.Close()
	go func() {
		for {
			conn, err := lis.Accept()
			if err != nil {
				return
			}
			go func() { io.Copy(conn, conn); conn.Close() }()
		}
	}()
	conn, err := must.Value(NewClient(Files{CA: d.CA}))(t).DialTLS(context.Background(), "tcp", lis.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := ping(conn); err != nil {
		t.Error(err)
	}
	_, err = must.Value(NewClient(Files{CA: makeDev(t).CA}))(t).DialTLS(context.Background(),
		"tcp", lis.Addr().String())
	if unknown := (x509.UnknownAuthorityError{}); !errors.As(err, &unknown) {
		t.Errorf("a server of another authority: %v", err)
	}
}

// A second time, nothing is overwritten, and the error says why in one line.
func TestDevCertificatesExist(t *testing.T) {
	dir := t.TempDir()
	d := must.Value(WriteDev(dir, []string{"*.storage.svc", "10.0.0.1"}))(t)
	before := must.Value(os.ReadFile(d.CA))(t)
	again := func(want string, hosts ...string) error {
		t.Helper()
		_, err := WriteDev(dir, hosts)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("with hosts %q: %v, want %q", hosts, err, want)
		}
		return err
	}
	if err := again("valid until", "*.storage.svc", "10.0.0.1", "localhost"); !errors.Is(err, ErrExist) {
		t.Error("usable certificates are rejected")
	}
	if err := again("not valid for elsewhere", "elsewhere"); errors.Is(err, ErrExist) {
		t.Error("certificates for other hosts are accepted")
	}
	if err := errors.Join(os.Remove(d.StorageKey), os.Remove(d.ClientCert)); err != nil {
		t.Fatal(err)
	}
	again("lack storage-key.pem, client.pem; delete them")
	if string(must.Value(os.ReadFile(d.CA))(t)) != string(before) {
		t.Error("the authority was replaced")
	}
}
