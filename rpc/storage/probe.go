package storage

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// TryConnection makes one call to a node on a new connection. The result is the term of the certificate that expires
// first among those that the node presents, or zero without TLS.
func TryConnection(ctx context.Context, opts Options) (term auth.Term, err error) {
	opts = opts.withDefaults()
	conn, err := newConn(&opts, opts.Dial, nil)
	if err != nil {
		return term, err
	}
	defer conn.Close()
	var node peer.Peer
	_, err = storagepb.NewStorageServiceClient(conn).Describe(ctx, new(storagepb.DescribeRequest), grpc.Peer(&node))
	if err != nil {
		return term, failedCall(ctx, "connect to "+opts.name(), readStatus(err))
	}
	secured, _ := node.AuthInfo.(credentials.TLSInfo)
	for _, c := range secured.State.PeerCertificates {
		if term.Expires.IsZero() || c.NotAfter.Before(term.Expires) {
			term = auth.Term{Expires: c.NotAfter, Lifetime: c.NotAfter.Sub(c.NotBefore)}
		}
	}
	return term, nil
}
