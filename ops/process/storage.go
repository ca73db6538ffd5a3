package process

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/storage"
)

const (
	// storageShutdownTimeout limits how long the shutdown of a storage node waits for operations in flight.
	storageShutdownTimeout = 10 * time.Second
	// maxCoordinators limits the connections of coordinators to a storage node.
	maxCoordinators = 256
)

// storageNode is a storage node's process.
type storageNode struct {
	*process
	opts       config.StorageProcess
	storeBytes int64 // storeBytes is the part of the process's memory budget that the Pebble database gets.
}

// RunStorage runs a storage node until ctx ends, or until the store fails in a way that only a restart repairs.
func RunStorage(ctx context.Context, opts config.StorageProcess, stderr io.Writer) error {
	opts.Logging.Output = stderr
	log, err := logging.New(opts.Logging)
	if err != nil {
		return err
	}
	s := &storageNode{process: newProcess(log), opts: opts}
	s.opts.Memory, s.storeBytes = budgetMemory(log, opts.Memory)
	return s.close(s.start(s.handleSignals(ctx, false), stderr))
}

// start opens all components in the order of dependency, and serves until the node shuts down.
func (s *storageNode) start(ctx context.Context, stderr io.Writer) error {
	if err := checkExposure(s.opts); err != nil {
		return err
	}
	if s.opts.Insecure {
		s.log.Warn("-insecure: non-loopback addresses may lack TLS and client certificates")
	}
	coordinators, err := s.listen(s.opts.Listen, "-listen")
	if err != nil {
		return err
	}
	advertise := s.opts.Advertise
	if advertise == "" {
		if advertise, err = reachable(coordinators.Addr()); err != nil {
			return err
		}
	}
	if err := s.opts.Join.Check(advertise); err != nil {
		return err
	}
	protection, err := openStorageGuard(s.opts.TLS, s.opts.Tracing, s.reloads())
	if err != nil {
		return err
	}
	s.protect(protection)

	page := new(metrics.Page)
	page.Process(Version(), Commit())
	page.Node(s.opts.ID)
	s.measureHealth(page, "storage")
	page.Certificates("storage", protection.terms)
	if j := s.opts.Join; j.Coordinator != "" {
		// The certificates for -join get an expiry metric. They are used only at startup, so an expiry would surprise a restart.
		protection.certificates = append(protection.certificates, certs.Files{Cert: j.Cert, CA: j.CA})
		page.JoinToken(func() (auth.Term, error) { return certs.TokenTerm(j.TokenFile) })
	}
	page.Gauge("storage_memory_budget_bytes", "Memory that the process stays within (-memory).", func() float64 { return float64(s.opts.Memory) })
	opsAddress := ""
	if s.opts.OpsListen != "" {
		operators, err := s.listen(s.opts.OpsListen, "-ops-listen")
		if err != nil {
			return err
		}
		opsAddress = operators.Addr().String()
		rejected := new(rejections.Counter)
		page.Counter("storage_cross_site_rejections_total", "Requests to the ops port from a page of another origin, or for an unknown host name.",
			func() uint64 { return rejected.Of(rejections.Ops, rejections.CrossSite) })
		s.serveOps(operators, opsOptions{
			Title: "PairDB storage node " + s.opts.ID, Metrics: page, MetricsPath: config.DefaultMetricsPath, PProf: s.opts.PProf,
			Browsers: opsPolicy(s.opts.OpsListen, config.DefaultMetricsPath, s.opts.AllowedHosts), Rejections: rejected,
		})
	}
	traces, err := s.trace(s.opts.Tracing, "storage", s.opts.ID, protection.Traces, page, storageShutdownTimeout)
	if err != nil {
		return err
	}

	node, err := s.openNode(page)
	if err != nil {
		return err
	}
	serving := storage.ServerOptions{Replica: node, TLS: protection.Clients, MaxConnections: s.maxConnections(maxCoordinators, 1)}
	if traces != nil {
		serving.Tracing = traces
	}
	server, err := storage.NewServer(serving)
	if err != nil {
		return err
	}
	measureStorageServer(page, server)
	s.serve(func() error { return server.Serve(coordinators) })
	s.health.Opened()
	s.health.RingLoaded()
	s.log.Info("serving", "node_id", s.opts.ID, "grpc", coordinators.Addr().String(), "advertise", advertise, "ops", opsAddress, "sync", s.opts.Sync, "memory_bytes", s.opts.Memory, "version", Version())

	s.join(ctx, stderr, advertise)
	return s.run(ctx, storageShutdownTimeout, func(ctx context.Context) error {
		server.Stop(ctx)
		return nil
	})
}

func (s *storageNode) openNode(page *metrics.Page) (*pebble.Node, error) {
	node, err := pebble.OpenNode(pebble.NodeOptions{
		ID: s.opts.ID, Version: Version(), Dir: s.opts.DataDir, Sync: s.opts.Sync, MemoryBytes: s.storeBytes, MaxOpenFiles: min(maxTables, s.descriptors.tables), MaxChangeBytes: s.opts.WatchLog << 20,
		Warn: func(message string) { s.log.Warn(message) },
	})
	if err != nil {
		return nil, err // The error already names the directory.
	}
	s.onClose("storage node", node.Close)
	s.watch(node.Failed())
	s.health.Require("disk", func(context.Context) error { return node.Probe() })
	s.health.Require("vote", func(ctx context.Context) error { return checkVote(ctx, node, s.opts.Join.Coordinator != "") })
	page.Storage(node.Stats)
	return node, nil
}

// checkVote fails if the node cannot take part in quorums, according to the node's copy of the topology. The failure
// makes the node unready, so that an orchestrator does not stop a second node meanwhile. A node with -join and without
// a topology fails too, because the node may be the replacement of a lost disk.
func checkVote(ctx context.Context, node *pebble.Node, joins bool) error {
	held, err := node.Catalog(ctx, coord.CatalogRequest{})
	switch {
	case err != nil:
		return err
	case len(held.Topology) == 0 && joins:
		return errors.New("the node has not joined a cluster yet")
	case len(held.Topology) == 0:
		return nil
	}
	t, err := coord.DecodeTopology(held.Topology)
	if err != nil {
		return err
	}
	// The disk's generation, a counter that exposes outdated disks, rises before the topology records the new value.
	// So the disk is read after the topology, or a good disk could look outdated.
	who, err := node.Describe(ctx)
	switch member := t.Node(who.ID); {
	case err != nil || member == nil:
		return err
	case t.Rebuilding(who.ID), member.UUID != "" && member.UUID != who.UUID:
		return errors.New("the node is being rebuilt")
	default:
		return coord.CheckGeneration(who.Generation, max(member.Generation, who.LostGeneration))
	}
}

// join registers the node with a coordinator in the background, if -join is given.
func (s *storageNode) join(ctx context.Context, stderr io.Writer, advertise string) {
	if s.opts.Join.Coordinator == "" {
		if s.opts.Join.Zone != "" || s.opts.Join.VirtualNodes != 0 {
			s.log.Warn("-zone and -virtual-nodes have no effect without -join; give them to coordinator node add")
		}
		return
	}
	ctx, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := join(ctx, s.opts.Join, stderr, s.opts.ID, advertise, func(err error) { s.log.Warn("cannot join yet; trying again", "error", err) })
		if err == nil {
			s.log.Info("joined", "coordinator", s.opts.Join.Coordinator)
		}
	}()
	s.onClose("join", func() error {
		stop()
		<-done
		return nil
	})
}

func measureStorageServer(page *metrics.Page, s *storage.Server) {
	page.Gauge("storage_connections", "Open connections of coordinators.", func() float64 { return float64(s.Connections()) })
	page.Counter("storage_compared_bytes_total", "Bytes of the checksums with which replicas are compared.",
		func() uint64 { return uint64(s.ComparedBytes()) })
	measureMessages(page, "storage", s.Messages())
}
