package goclient

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// headers records the values of one header of all RPCs.
type headers struct {
	name string
	mu   sync.Mutex
	seen []string
}

func (h *headers) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (h *headers) HandleConn(context.Context, stats.ConnStats)                       {}
func (h *headers) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (h *headers) HandleRPC(_ context.Context, event stats.RPCStats) {
	if in, ok := event.(*stats.InHeader); ok {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.seen = append(h.seen, strings.Join(in.Header[h.name], ","))
	}
}

// last returns the value that the newest RPC had.
func (h *headers) last() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.seen[len(h.seen)-1]
}

func write(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := errors.Join(os.WriteFile(path+".new", content, 0o600), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

// A token is sent with every RPC, and read again when its file has changed.
func TestToken(t *testing.T) {
	sent := &headers{name: "authorization"}
	address, _ := serve(t, newEngine(t), "", func(o *grpcapi.Options) { o.Spans = sent })
	large := make([]byte, 1<<20) // is sent as a unary RPC
	put := func(c *client.Client, want string) {
		t.Helper()
		if err := c.Put(testContext(t), "k", large); err != nil {
			t.Fatal(err)
		}
		if got := sent.last(); got != want {
			t.Errorf("authorization %q, want %q", got, want)
		}
	}
	put(dial(t, address, client.Options{}), "")
	put(dial(t, address, client.Options{Token: "fixed"}), "Bearer fixed")
	file := filepath.Join(t.TempDir(), "token")
	write(t, file, []byte("first\n"))
	c := dial(t, address, client.Options{TokenFile: file})
	put(c, "Bearer first")
	write(t, file, []byte("second"))
	put(c, "Bearer second")
	write(t, file, nil) // somebody is about to write it
	put(c, "Bearer second")
	if err := c.Put(testContext(t), "k", nil); err != nil || sent.last() != "Bearer second" {
		t.Errorf("on a stream: %v, authorization %q", err, sent.last())
	}
}

// certificate returns a certificate for the DNS name coordinators.test that signs itself,
// and its key, as PEM.
func certificate(t *testing.T) (cert, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"coordinators.test"},
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{
		Type: "PRIVATE KEY", Bytes: pkcs8,
	})
}

// A new certificate of the coordinator and the client is used without another Dial.
func TestTLSFiles(t *testing.T) {
	dir := t.TempDir()
	cert := filepath.Join(dir, "cert.pem")
	key := filepath.Join(dir, "key.pem")
	dns := newNameServer(t, 1)
	renew := func(address string) (at string, stop func(), trusting *tls.Config) {
		t.Helper()
		certPEM, keyPEM := certificate(t)
		write(t, cert, certPEM)
		write(t, key, keyPEM)
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			t.Fatal(err)
		}
		authorities := x509.NewCertPool()
		authorities.AppendCertsFromPEM(certPEM)
		at, stop = serve(t, newEngine(t), address, func(o *grpcapi.Options) {
			o.TLS = credentials.NewTLS(&tls.Config{
				Certificates: []tls.Certificate{pair},
				ClientCAs:    authorities,
				ClientAuth:   tls.RequireAndVerifyClientCert,
			})
		})
		return at, stop, &tls.Config{RootCAs: authorities, Certificates: []tls.Certificate{pair}}
	}
	address, stop, trusting := renew("")
	_, port, _ := strings.Cut(address, ":")
	name := "dns://" + dns.conn.LocalAddr().String() + "/coordinators.test:" + port
	put := func(c *client.Client) {
		t.Helper()
		if err := c.Put(testContext(t), "k", nil); err != nil {
			t.Error(err)
		}
	}
	put(dial(t, name, client.Options{TLS: trusting}))
	trusting.ServerName = "coordinators.test"
	put(dial(t, address, client.Options{TLS: trusting, Token: "t"}))
	c := dial(t, name, client.Options{CA: cert, Cert: cert, Key: key})
	put(c)
	stop()
	renew(address)
	put(c)
}

func TestFaultyCredentials(t *testing.T) {
	dir := t.TempDir()
	empty := filepath.Join(dir, "empty")
	text := filepath.Join(dir, "text")
	write(t, empty, nil)
	write(t, text, bytes.Repeat([]byte("no PEM "), 3))
	function := func(context.Context) (string, error) { return "t", nil }
	const remote = "10.0.0.1:50051"
	for _, c := range []struct {
		address string
		opts    client.Options
		want    string // empty: no error
	}{
		{remote, client.Options{Token: "t"}, "unencrypted"},
		{"127.0.0.1:1," + remote, client.Options{Token: "t"}, remote},
		{"dns:///localhost.example:1", client.Options{Token: "t"}, "unencrypted"},
		{remote, client.Options{Token: "t", PlaintextToken: true}, ""},
		{remote, client.Options{Token: "t", TLS: new(tls.Config)}, ""},
		{"localhost:1,[::1]:1,unix:///run/x", client.Options{Token: "t"}, ""},
		{remote, client.Options{TokenFile: filepath.Join(dir, "absent")}, "absent"},
		{remote, client.Options{TokenFile: empty}, "is empty"},
		{remote, client.Options{TokenFile: text}, "spaces"},
		{remote, client.Options{Token: "t", TokenFile: text}, "both"},
		{remote, client.Options{Token: "t", TokenFunc: function}, "both"},
		{remote, client.Options{TokenFunc: function}, "unencrypted"},
		{remote, client.Options{CA: text}, "no PEM certificate"},
		{remote, client.Options{CA: filepath.Join(dir, "absent")}, "absent"},
		{remote, client.Options{Cert: text}, "must be set together"},
		{remote, client.Options{Cert: text, Key: text}, "Cert and Key"},
		{remote, client.Options{CA: text, TLS: new(tls.Config)}, "both"},
	} {
		conn, err := client.Dial(c.address, c.opts)
		if err == nil {
			err = conn.Close()
		}
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("dial %s with %+v: %v, want %q", c.address, c.opts, err, c.want)
		}
	}
}
