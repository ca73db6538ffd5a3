// Package remote calls a coordinator for the command line, for bulk jobs, and for storage nodes that join.
// The package translates the connection flags into options of the Go client, and describes errors in terms
// of the flags.
//
// The command "go test ./ops/cli" tests this package.
package remote

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// MaxMessageBytes is the size of the largest message that the client receives.
const MaxMessageBytes = 32 << 20

// Endpoint says how to reach a coordinator. All methods are safe for concurrent use.
type Endpoint struct {
	Addr          string        // Addr is a comma-separated list of HOST:PORT.
	Timeout       time.Duration // Timeout limits each attempt of a call.
	Attempts      int           // Attempts limits how often a call is tried; 0 means DefaultAttempts.
	TokenFile     string        // An empty TokenFile selects the token in $COORDINATOR_TOKEN, if any.
	CA, Cert, Key string        // These fields name PEM files. CA or Cert enables TLS.
	SystemTLS     bool          // SystemTLS enables TLS even without CA and Cert.
	Version       string        // Version is this program's release, sent in the user agent.
	Warnings      io.Writer     // Warnings receives a warning if a token is sent unencrypted.

	DialOptions []grpc.DialOption // DialOptions are added to those of each connection.
}

// Conn is a connection to each coordinator of an Endpoint. A Conn is safe for concurrent use.
type Conn struct {
	pb.CoordinatorServiceClient
	*Endpoint
	// Pipelined batches operations on the same connections. This client makes only one attempt per
	// coordinator, because the caller knows better what is safe to repeat: see Retry.
	Pipelined *client.Client
}

// Close closes the connection.
func (c *Conn) Close() error { return c.Pipelined.Close() }

// Dial returns a Conn, which connects on first use.
func (e *Endpoint) Dial() (*Conn, error) {
	c, err := e.Client(client.Options{MaxAttempts: 1 + strings.Count(e.Addr, ",")})
	if err != nil {
		return nil, err
	}
	return &Conn{pb.NewCoordinatorServiceClient(c.Conn()), e, c}, nil
}

// Client returns a client. The endpoint overrides the timeout, connections and credentials in opts.
func (e *Endpoint) Client(opts client.Options) (*client.Client, error) {
	opts.Timeout = e.Timeout
	opts.Connections = 1
	opts.IdempotentWrites = false // Commands repeat writes by their own rules.
	opts.DialOptions = append([]grpc.DialOption{grpc.WithUserAgent("coordinator-cli/" + e.Version)}, e.DialOptions...)
	opts.CA = e.CA
	opts.Cert = e.Cert
	opts.Key = e.Key
	if e.SystemTLS && e.CA == "" && e.Cert == "" {
		opts.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	opts.TokenFile = e.TokenFile
	if e.TokenFile == "" {
		opts.Token = os.Getenv("COORDINATOR_TOKEN")
	}
	// A token on a connection without TLS only causes a warning, because the operator may trust the network.
	opts.PlaintextToken = true
	opts.OnPlaintextToken = func() {
		fmt.Fprintf(e.Warnings, "warning: the token is sent to %s unencrypted; use -ca or -tls\n", e.Addr)
	}
	c, err := client.Dial(e.Addr, opts)
	if err != nil {
		flags := strings.NewReplacer("client options: ", "",
			"read CA", "read -ca", "read Cert and Key", "read -cert and -key", "read TokenFile", "read -token-file")
		return nil, errors.New(flags.Replace(err.Error()))
	}
	return c, nil
}
