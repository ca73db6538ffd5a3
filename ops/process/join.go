package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const joinTimeout, joinRetryMin, joinRetryMax = 10 * time.Second, 20 * time.Millisecond, time.Second

// keepJoining calls attempt in the background, until the call succeeds, the node was removed, or the scope is closed.
// A coord.ErrWrongCluster ends the process, because a copy that kept trying would succeed when its original restarts.
// An error is logged if it differs from the previous error. The success is logged with the given fields.
func (s *scope) keepJoining(attempt func(context.Context) error, fields ...any) {
	s.background(func(ctx context.Context) {
		retry := backoff.Backoff{First: joinRetryMin, Limit: joinRetryMax}
		last := ""
		for err := attempt(ctx); err != nil; err = attempt(ctx) {
			// The text is compared, because the error of -join has crossed the network.
			if strings.Contains(err.Error(), coord.ErrWrongCluster.Error()) {
				s.onFailure(blameDisk(err))
				return
			}
			if errors.Is(err, coord.ErrNodeRemoved) {
				return // The registration of the storage_node blocks has logged the remedy.
			}
			if ctx.Err() == nil && err.Error() != last {
				last = err.Error()
				s.log.Warn("cannot join yet; trying again", "error", err)
			}
			if !backoff.Sleep(ctx, retry.Next()) {
				return
			}
		}
		s.log.Info("joined", fields...)
	})
}

// register tries once to join. A member whose -virtual-nodes differs from its weight joins with a warning,
// because the cluster must still learn of a new address or a new disk.
func (s *storageNode) register(ctx context.Context, warnings io.Writer, advertise string) error {
	options := s.opts.Join
	refusal := join(ctx, options, warnings, s.opts.ID, advertise)
	// The text is compared, because the error has crossed the network.
	if refusal == nil || !strings.Contains(refusal.Error(), engine.ErrOtherWeight.Error()) {
		return refusal
	}

	options.VirtualNodes = 0
	if err := join(ctx, options, warnings, s.opts.ID, advertise); err != nil {
		return err
	}
	s.log.Warn("-virtual-nodes has no effect", "error", refusal)
	return nil
}

// join tries once to register a storage node under the given id and address.
func join(ctx context.Context, j config.Join, warnings io.Writer, id, advertise string) error {
	host, portText, _ := net.SplitHostPort(advertise) // Join.Check has accepted the address.
	port, _ := strconv.Atoi(portText)
	endpoint := &remote.Endpoint{
		Addr: j.Coordinator, Timeout: joinTimeout, TokenFile: j.TokenFile, CA: j.CA, Cert: j.Cert, Key: j.Key,
		Version: Version(), Warnings: warnings,
	}
	request := &pb.AddStorageNodeRequest{
		NodeId: id, Host: host, Port: int32(port), VirtualNodes: j.VirtualNodes, Zone: j.Zone,
	}
	if err := addNode(ctx, endpoint, request); err != nil {
		return fmt.Errorf("join %s: %v", j.Coordinator, endpoint.Describe(err))
	}
	return nil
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
