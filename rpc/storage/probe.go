package storage

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// TryConnection makes one call to a node on a new connection. The result is when the first of the certificates that
// the node presents expires, or zero without TLS.
func TryConnection(ctx context.Context, opts Options) (expires time.Time, err error) {
	opts = opts.withDefaults()
	conn, err := newConn(&opts, opts.Dial, nil)
	if err != nil {
		return expires, err
	}
	defer conn.Close()
	var node peer.Peer
	_, err = storagepb.NewStorageServiceClient(conn).Describe(ctx, new(storagepb.DescribeRequest), grpc.Peer(&node))
	if err != nil {
		return expires, unaryError(ctx, "connect to "+opts.name(), err)
	}
	secured, _ := node.AuthInfo.(credentials.TLSInfo)
	for _, c := range secured.State.PeerCertificates {
		if expires.IsZero() || c.NotAfter.Before(expires) {
			expires = c.NotAfter
		}
	}
	return expires, nil
}
