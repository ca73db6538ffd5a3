package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
)

// Options configure a Client.
type Options struct {
	// Tenant is the tenant of operations that name none (default "default").
	// Level is the consistency level of operations that name none (default: the coordinator's default).
	Tenant string
	Level  Level
	// Timeout limits an operation, including retries, unless the context ends earlier (default 15 s).
	Timeout time.Duration
	// MaxAttempts limits how often an operation is tried (default: no limit). The value 1 disables retries.
	MaxAttempts int
	// IdempotentWrites creates a missing idempotency key for each write, delete, increment and transaction, so that a
	// retry is safe when the outcome is unknown. If it is left out, it is true, except for writes at level One, which
	// must not need a quorum for a record. WithoutIdempotency exempts single calls.
	//
	// The storage nodes keep such a key for about 100 s. It is stored like an explicit key at level One, with more
	// than 20 s until the deadline, and while the coordinators do not offer their time.
	IdempotentWrites Optional[bool]
	// MaxBytes limits the memory of the operations in flight on one connection (default 8 MiB). Each operation
	// counts as its key, its value and 4 KiB. Further operations wait. Listings and transactions do not count.
	MaxBytes int
	// OnAdvice gets each distinct Plan.Advice once (default: a warning in the default logger of package slog).
	OnAdvice func(advice string)

	// The fields below are only for Dial.

	// Token is the bearer token for the coordinators. TokenFile names a file with the token instead.
	// The file is read whenever the token is sent, so the token may be replaced.
	Token, TokenFile string
	// TokenFunc returns a token, instead of Token and TokenFile. The client keeps the token. It calls the function
	// again in the background when an operation finds half of the token's time used up, and after a refusal.
	// An error is temporary: operations use the old token while it lasts, and then retry until their deadline.
	// The context ends after Timeout, and a later result is ignored.
	TokenFunc func(context.Context) (string, error)
	// PlaintextToken permits a token without TLS to addresses of other machines.
	// Everybody on the way can then read and use the token.
	PlaintextToken bool
	// OnPlaintextToken is called once by Dial if PlaintextToken was needed, for example
	// to print a warning. The function may be nil.
	OnPlaintextToken func()

	// CA is a PEM file with the authorities that may sign the certificates of coordinators. Cert and Key are
	// PEM files with the client's own certificate, for mutual TLS. The files are read for each connection,
	// so the certificates may be replaced.
	CA, Cert, Key string
	// TLS secures connections instead of CA, Cert and Key. &tls.Config{} trusts the system's authorities.
	// Without TLS, CA and Cert, connections are plaintext.
	TLS *tls.Config

	// Connections is how many connections to open to each coordinator (default 2 if Dial gets one HOST:PORT,
	// otherwise 1).
	Connections int
	// DialOptions are applied after the client's own gRPC options.
	DialOptions []grpc.DialOption
}

func (o Options) complete() (Options, error) {
	o.Tenant = cmp.Or(o.Tenant, "default")
	o.Timeout = cmp.Or(o.Timeout, 15*time.Second)
	o.MaxBytes = cmp.Or(o.MaxBytes, 8<<20)
	if min(o.Timeout, time.Duration(min(o.MaxAttempts, o.MaxBytes, o.Connections))) < 0 {
		return o, errors.New("client options: a negative limit")
	}
	if err := checkType[bool]("IdempotentWrites", o.IdempotentWrites); err != nil {
		return o, fmt.Errorf("client options: %w", err)
	}
	if o.IdempotentWrites != nil {
		o.IdempotentWrites = valueOf[bool](o.IdempotentWrites)
	}
	switch o.Level {
	case "", One, Quorum, All:
	default:
		return o, fmt.Errorf("client options: level %q is unknown, want one, quorum or all", o.Level)
	}
	return o, nil
}
