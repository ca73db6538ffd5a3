// Package remote calls a coordinator on behalf of an operator: for the command line,
// its jobs, and storage nodes that join. It translates the connection flags into options
// of the Go client, and describes errors in terms of these flags.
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

// Endpoint says how to reach a coordinator. Its methods are safe for concurrent use.
type Endpoint struct {
	Addr          string        // comma-separated HOST:PORT
	Timeout       time.Duration // of each attempt of a call
	Attempts      int           // of a call that is retried; 0: DefaultAttempts
	TokenFile     string        // empty: the token in $COORDINATOR_TOKEN, if any
	CA, Cert, Key string        // PEM files; CA or Cert enables TLS
	SystemTLS     bool          // use TLS even without CA and Cert
	Version       string        // of this program, for the user agent
	Warnings      io.Writer     // receives a warning if a token is sent unencrypted
}

// Conn is a connection to each coordinator of an Endpoint. It is safe for concurrent use.
type Conn struct {
	pb.CoordinatorServiceClient
	*Endpoint
	// Pipelined batches operations on the same connections. It makes one attempt per
	// coordinator, because the caller knows better what is safe to repeat: see Retry.
	Pipelined *client.Client
}

// Close closes the connection.
func (c *Conn) Close() error { return c.Pipelined.Close() }

// Dial returns a connection. It connects on first use.
func (e *Endpoint) Dial() (*Conn, error) {
	c, err := e.Client(client.Options{MaxAttempts: 1 + strings.Count(e.Addr, ",")})
	if err != nil {
		return nil, err
	}
	return &Conn{pb.NewCoordinatorServiceClient(c.Conn()), e, c}, nil
}

// Client returns a client. The endpoint sets its timeout, connections and credentials.
func (e *Endpoint) Client(opts client.Options) (*client.Client, error) {
	opts.Timeout, opts.Connections = e.Timeout, 1
	opts.DialOptions = []grpc.DialOption{grpc.WithUserAgent("coordinator-cli/" + e.Version)}
	opts.CA, opts.Cert, opts.Key = e.CA, e.Cert, e.Key
	if e.SystemTLS && e.CA == "" && e.Cert == "" {
		opts.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	if opts.TokenFile = e.TokenFile; e.TokenFile == "" {
		opts.Token = os.Getenv("COORDINATOR_TOKEN")
	}
	// An operator may know that the network is trusted.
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
