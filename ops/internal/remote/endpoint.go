// Package remote calls a coordinator on behalf of an operator: for the command line,
// its jobs, and storage nodes that join. It dials, retries, and describes errors in
// terms of the connection flags.
package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// MaxMessageBytes leaves room for the largest value, 10 MiB, and its message.
const MaxMessageBytes = 32 << 20

const (
	// keepaliveInterval is the shortest that coordinators allow.
	keepaliveInterval = 10 * time.Second
	// maxTokenBytes limits the size of a token file.
	maxTokenBytes = 64 << 10
)

// Endpoint says how to reach a coordinator. Its methods are safe for concurrent use.
type Endpoint struct {
	Addr          string        // comma-separated HOST:PORT; the first reachable one is used
	Timeout       time.Duration // of each attempt of a call
	TokenFile     string        // empty: the token in $COORDINATOR_TOKEN, if any
	CA, Cert, Key string        // PEM files; CA or Cert enables TLS
	SystemTLS     bool          // use TLS even without CA and Cert
	Version       string        // of this program, for the user agent
	Warnings      io.Writer     // receives a warning if a token is sent unencrypted
}

// Conn is a connection to a coordinator. It is safe for concurrent use.
type Conn struct {
	pb.CoordinatorServiceClient
	*Endpoint
	GRPC *grpc.ClientConn
}

// Close closes the connection.
func (c *Conn) Close() error { return c.GRPC.Close() }

// Pipelined returns a client on one or more connections, which it does not own. The
// client does not retry, because only the caller knows what is safe to repeat.
func Pipelined(tenant, consistency string, conns ...*Conn) (*client.Client, error) {
	opts := client.Options{Tenant: tenant, Level: client.Level(consistency), MaxAttempts: 1}
	raw := make([]*grpc.ClientConn, len(conns))
	for i, c := range conns {
		raw[i], opts.Timeout = c.GRPC, c.Timeout
	}
	return client.New(raw, opts)
}

// Dial returns a connection. It connects on first use.
func (e *Endpoint) Dial() (*Conn, error) {
	transport, secure, err := e.transport()
	if err != nil {
		return nil, err
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithNoProxy(),
		grpc.WithUserAgent("coordinator-cli/" + e.Version),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval, Timeout: 5 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessageBytes), grpc.MaxCallSendMsgSize(MaxMessageBytes)),
	}
	token, err := e.readToken()
	if err != nil {
		return nil, err
	}
	if token != "" {
		if !secure && !isLoopback(e.Addr) {
			fmt.Fprintf(e.Warnings, "warning: the token is sent to %s unencrypted; use -ca or -tls\n", e.Addr)
		}
		options = append(options, grpc.WithPerRPCCredentials(bearer(token)))
	}
	target := e.Addr
	if all := strings.Split(e.Addr, ","); len(all) > 1 {
		target, options = "several:///", append(options, grpc.WithResolvers(oneOf(all)))
	}
	conn, err := grpc.NewClient(target, options...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", e.Addr, err)
	}
	return &Conn{pb.NewCoordinatorServiceClient(conn), e, conn}, nil
}

// oneOf resolves the target "several:///" to addresses, which gRPC tries in order.
func oneOf(addrs []string) resolver.Builder {
	r, state := manual.NewBuilderWithScheme("several"), resolver.State{}
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr) // a malformed address fails when it is dialled
		state.Endpoints = append(state.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: addr, ServerName: host}}})
	}
	r.InitialState(state)
	return r
}

func (e *Endpoint) transport() (_ credentials.TransportCredentials, secure bool, err error) {
	if e.CA == "" && e.Cert == "" && !e.SystemTLS {
		return insecure.NewCredentials(), false, nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if e.CA != "" {
		pem, err := os.ReadFile(e.CA)
		if err != nil {
			return nil, false, fmt.Errorf("read -ca: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, false, fmt.Errorf("read -ca: no PEM certificate in %s", e.CA)
		}
	}
	if e.Cert != "" {
		pair, err := tls.LoadX509KeyPair(e.Cert, e.Key)
		if err != nil {
			return nil, false, fmt.Errorf("read -cert and -key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return credentials.NewTLS(config), true, nil
}

func (e *Endpoint) readToken() (string, error) {
	if e.TokenFile == "" {
		return os.Getenv("COORDINATOR_TOKEN"), nil
	}
	text, err := os.ReadFile(e.TokenFile)
	if err != nil {
		return "", fmt.Errorf("read -token-file: %w", err)
	}
	token := strings.TrimSpace(string(text))
	switch {
	case len(token) > maxTokenBytes:
		return "", fmt.Errorf("read -token-file: %s holds more than %d bytes", e.TokenFile, maxTokenBytes)
	case token == "":
		return "", errors.New("read -token-file: " + e.TokenFile + " is empty")
	}
	return token, nil
}

// isLoopback reports whether nothing that is sent to the addresses leaves the machine.
func isLoopback(addrs string) bool {
	for addr := range strings.SplitSeq(addrs, ",") {
		host, _, err := net.SplitHostPort(addr)
		if ip := net.ParseIP(host); err != nil || host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return false
		}
	}
	return true
}

// bearer sends a token with every call.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

// RequireTransportSecurity is false: a token may cross a trusted network, and
// Dial warns.
func (b bearer) RequireTransportSecurity() bool { return false }
