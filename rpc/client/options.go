package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
)

// Options configure a Client. A zero field takes the default in brackets.
type Options struct {
	// Tenant and Level apply to operations that name none ["default"; the
	// coordinator's default].
	Tenant string
	Level  Level
	// Timeout is the timeout of an operation, including retries, unless its
	// context ends earlier [15 s].
	Timeout time.Duration
	// MaxAttempts limits how often an operation is tried [until its timeout]. 1
	// disables retries.
	MaxAttempts int
	// IdempotentWrites creates an idempotency key for each write, delete and increment
	// that has none, so that it can be retried when its outcome is unknown. The
	// coordinator then updates its idempotency store for each of them.
	IdempotentWrites bool
	// MaxBytes limits the memory of the operations in flight on one connection
	// [8 MiB]: their keys and values, and 4 KiB for each. Further operations wait.
	MaxBytes int

	// The fields below are only for Dial.

	// Token is sent to the coordinators. TokenFile is a file that contains it instead.
	// The file is read whenever the token is sent, so its content may change.
	Token, TokenFile string
	// PlaintextToken permits a token without TLS to addresses of other machines.
	// Everybody on the way can then read and use the token.
	PlaintextToken bool
	// OnPlaintextToken is called once by Dial if PlaintextToken was needed, for example
	// to print a warning. It may be nil.
	OnPlaintextToken func()

	// CA is a PEM file with the authorities that may sign the certificates of
	// coordinators. Cert and Key are PEM files with the client's own certificate, if
	// coordinators require one. The files are read for each connection, so their
	// content may change.
	CA, Cert, Key string
	// TLS secures connections instead of the files above. &tls.Config{} trusts the
	// authorities of the system. Without any of these fields, connections are
	// plaintext.
	TLS *tls.Config

	// Connections is how many connections to open to each coordinator [2 if Dial gets
	// one HOST:PORT, otherwise 1].
	Connections int
	// DialOptions are applied after those that the client sets.
	DialOptions []grpc.DialOption
}

func (o Options) complete() (Options, error) {
	if o.Tenant == "" {
		o.Tenant = "default"
	}
	o.Timeout = cmp.Or(o.Timeout, 15*time.Second)
	o.MaxBytes = cmp.Or(o.MaxBytes, 8<<20)
	if min(o.Timeout, time.Duration(min(o.MaxAttempts, o.MaxBytes, o.Connections))) < 0 {
		return o, errors.New("client options: a negative limit")
	}
	switch o.Level {
	case "", One, Quorum, All:
	default:
		return o, fmt.Errorf("client options: level %q is unknown, want one, quorum or all", o.Level)
	}
	return o, nil
}
