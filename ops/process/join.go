package process

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const joinTimeout = 10 * time.Second

// join registers a storage node under the given id and address, and retries until the coordinator accepts the
// node or ctx ends. The callback failed receives each error that differs from the previous error.
func join(ctx context.Context, j config.Join, warnings io.Writer, id, advertise string, failed func(error)) error {
	host, portText, err := net.SplitHostPort(advertise)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	port, err := strconv.Atoi(portText)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	endpoint := &remote.Endpoint{
		Addr: j.Coordinator, Timeout: joinTimeout, TokenFile: j.TokenFile, CA: j.CA, Cert: j.Cert, Key: j.Key,
		Version: Version(), Warnings: warnings,
	}
	request := &pb.AddStorageNodeRequest{NodeId: id, Host: host, Port: int32(port), VirtualNodes: j.VirtualNodes, Zone: j.Zone}
	last := ""
	for attempt := 1; ; attempt++ {
		err := addNode(ctx, endpoint, request)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("join %s: %w", j.Coordinator, ctx.Err())
		}
		if err.Error() != last {
			last = err.Error()
			failed(fmt.Errorf("join %s: %v", j.Coordinator, endpoint.Describe(err)))
		}
		_ = client.Backoff(ctx, attempt, err) // The next attempt notices if ctx has ended.
	}
}

// addNode dials anew, so that each attempt reads the current token and certificates.
func addNode(ctx context.Context, endpoint *remote.Endpoint, request *pb.AddStorageNodeRequest) error {
	conn, err := endpoint.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Once(ctx, func(ctx context.Context) error {
		_, err := conn.AddStorageNode(ctx, request)
		return err
	})
}
