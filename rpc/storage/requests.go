package storage

import (
	"bytes"
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	pb "github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// encodings has a row for each type of coord.NodeRequest: its RPC, its route, the beginning of its errors, and four
// functions, which encode and decode the request, and then the response.
//
// The strings of a decoded message refer to the message's buffer, so a decoder copies those that may be kept for long.
// Messages only gain fields, because the nodes of a cluster are upgraded one by one.
var encodings = []*encoding{
	// Pages of keys share one RPC (scan.go).

	row("Scan", viaStreamIfShort, "scan", listMessage, readScanRequest, listingMessage, readListing),
	row("Scan", viaStreamIfShort, "scan", claimMessage, readScanRequest,
		func(r coord.ClaimRangeRequest, page coord.ScanPage) *pb.ScanResponse {
			return listingMessage(r.ListRequest, page)
		},
		func(r coord.ClaimRangeRequest, m *pb.ScanResponse) (coord.ScanPage, error) {
			return readListing(r.ListRequest, m)
		},
	),
	row("Scan", viaStreamIfShort, "scan", indexMessage, readScanRequest, entriesMessage, readEntries),
	row("Scan", viaStreamIfShort, "check a page on", checkRequestMessage, readScanRequest, checkMessage, readCheck),
	row("Scan", viaStreamIfShort, "scan", endClaimsMessage, readScanRequest, doneMessage[pb.ScanResponse], readDone),
	row("Scan", viaRPC, "scan", scanMessage, readScanRequest, pageMessage, readPage),
	row("Scan", viaRPC, "scan", garbageMessage, readScanRequest, pageMessage, readPage),
	row("Scan", viaRPC, "scan", exportMessage, readScanRequest, pageMessage, readPage),
	row("Scan", viaRPC, "journal of", journalRequestMessage, readScanRequest, journalMessage, readJournal),
	row("Scan", viaRPC, "scan", incarnationMessage, readScanRequest,
		func(_ coord.IncarnationRequest, incarnation uint64) *pb.ScanResponse {
			return &pb.ScanResponse{At: &pb.Moment{Incarnation: incarnation}}
		},
		func(_ coord.IncarnationRequest, m *pb.ScanResponse) (uint64, error) {
			return m.At.GetIncarnation(), nil
		},
	),

	// So do readings (reading.go and walk.go).

	row("Scan", viaStreamIfShort, "report of", reportRequestMessage, readScanRequest, reportMessage, readReport),
	row("Scan", viaStreamIfShort, "expiries on", doubtRequestMessage, readScanRequest, doubtedMessage, readDoubted),
	row("Scan", viaStreamIfShort, "walk on", walkRequestMessage, readScanRequest,
		func(_ coord.WalkRequest, w coord.Walked) *pb.ScanResponse {
			return &pb.ScanResponse{Walked: walkedMessage(&w)}
		},
		func(r coord.WalkRequest, m *pb.ScanResponse) (coord.Walked, error) {
			return readWalked(r.Rows.Keyspace, m.Walked)
		},
	),
	row("Scan", viaStreamIfShort, "end a walk on",
		func(_ coord.Header, r coord.EndWalkRequest) *pb.ScanRequest {
			return &pb.ScanRequest{EndWalk: r.Snapshot}
		},
		readScanRequest, doneMessage[pb.ScanResponse], readDone,
	),

	// The node and its disk.

	row("Describe", viaRPC, "describe",
		func(coord.Header, coord.DescribeRequest) *pb.DescribeRequest { return new(pb.DescribeRequest) },
		func(*pb.DescribeRequest) coord.NodeRequest { return coord.DescribeRequest{} },
		descriptionMessage, readDescription,
	),
	row("Sizes", viaRPC, "sizes of keyspaces on",
		func(_ coord.Header, r coord.SizesRequest) *pb.SizesRequest {
			return &pb.SizesRequest{Keyspaces: r.Keyspaces}
		},
		func(m *pb.SizesRequest) coord.NodeRequest { return coord.SizesRequest{Keyspaces: m.Keyspaces} },
		sizesMessage, readSizes,
	),
	row("Catalog", viaRPC, "catalog of",
		func(_ coord.Header, r coord.CatalogRequest) *pb.CatalogRequest {
			return &pb.CatalogRequest{
				NodeId: r.NodeID, Uuid: r.UUID, Stamp: topologyIDMessage(r.TopologyID), Topology: r.Topology,
				Tenants: convert.Each(r.Tenants, tenantMessage),
				From:    r.From, Limit: int32(r.Limit), ChangedSince: r.ChangedSince,
			}
		},
		func(m *pb.CatalogRequest) coord.NodeRequest {
			return coord.CatalogRequest{
				NodeID: m.NodeId, UUID: m.Uuid, TopologyID: readTopologyID(m.Stamp), Topology: m.Topology,
				Tenants: convert.Each(m.Tenants, readTenant),
				From:    m.From, Limit: int(m.Limit), ChangedSince: m.ChangedSince,
			}
		},
		func(_ coord.CatalogRequest, r coord.CatalogResponse) *pb.CatalogResponse {
			return &pb.CatalogResponse{
				NodeId: r.NodeID, Uuid: r.UUID, Epoch: r.Epoch, Stamp: topologyIDMessage(r.TopologyID),
				Topology: r.Topology, Tenants: convert.Each(r.Tenants, tenantMessage), Checksum: r.Checksum,
				Unrecorded: r.Unrecorded, OnlyChanges: r.OnlyChanges,
			}
		},
		func(_ coord.CatalogRequest, m *pb.CatalogResponse) (coord.CatalogResponse, error) {
			return coord.CatalogResponse{
				NodeID: strings.Clone(m.NodeId), UUID: strings.Clone(m.Uuid), Epoch: m.Epoch,
				TopologyID: readTopologyID(m.Stamp),
				Topology:   bytes.Clone(m.Topology), Tenants: convert.Each(m.Tenants, readTenant), Checksum: m.Checksum,
				Unrecorded: convert.Each(m.Unrecorded, strings.Clone), OnlyChanges: m.OnlyChanges,
			}, nil
		},
	),
	row("Exchange", viaPing, "catalog of",
		func(coord.Header, coord.CatalogSummaryRequest) *pb.Operation {
			return &pb.Operation{CatalogSummary: true}
		},
		func(*pb.Operation) coord.NodeRequest { return coord.CatalogSummaryRequest{} },
		func(_ coord.CatalogSummaryRequest, s coord.CatalogSummary) *pb.CatalogResponse {
			return summaryMessage(s)
		},
		func(_ coord.CatalogSummaryRequest, m *pb.CatalogResponse) (coord.CatalogSummary, error) {
			return readSummary(m), nil
		},
	),
	row("Advance", viaRPCAtOnce, "raise the generation of",
		func(_ coord.Header, r coord.RaiseGenerationRequest) *pb.AdvanceRequest {
			return &pb.AdvanceRequest{Known: r.Known, Least: r.AtLeast}
		},
		func(m *pb.AdvanceRequest) coord.NodeRequest {
			return coord.RaiseGenerationRequest{Known: m.Known, AtLeast: m.Least}
		},
		func(_ coord.RaiseGenerationRequest, generation uint64) *pb.AdvanceResponse {
			return &pb.AdvanceResponse{Generation: generation}
		},
		func(_ coord.RaiseGenerationRequest, m *pb.AdvanceResponse) (uint64, error) { return m.Generation, nil },
	),

	// Gaps, watches, repair and migrations.

	row("Hide", viaRPC, "hide dead names on",
		func(_ coord.Header, r coord.HideRequest) *pb.HideRequest {
			return &pb.HideRequest{
				Keyspace:  r.Keyspace,
				Keys:      convert.Each(r.Settled, func(s coord.SettledVersion) string { return s.Key }),
				Checksums: convert.Each(r.Settled, func(s coord.SettledVersion) uint64 { return s.Checksum }),
			}
		},
		func(m *pb.HideRequest) coord.NodeRequest {
			settled := make([]coord.SettledVersion, min(len(m.Keys), len(m.Checksums)))
			for i := range settled {
				settled[i] = coord.SettledVersion{Key: m.Keys[i], Checksum: m.Checksums[i]}
			}
			return coord.HideRequest{Keyspace: m.Keyspace, Settled: settled}
		},
		doneMessage[pb.HideResponse], readDone,
	),
	row("Changes", viaPollsIfWaiting, "changes of",
		changesRequestMessage, readChangesRequest, changesMessage, readChanges,
	),
	row("Checksums", viaRPC, "checksums of",
		func(h coord.Header, r coord.ChecksumRequest) *pb.ChecksumsRequest {
			return &pb.ChecksumsRequest{
				Epoch: h.Epoch, Generation: h.Generation,
				Spans: convert.Each(r.Spans, spanMessage), Keyspace: r.Keyspace, Sizes: r.Sizes,
			}
		},
		func(m *pb.ChecksumsRequest) coord.NodeRequest {
			return coord.ChecksumRequest{Spans: convert.Each(m.Spans, readSpan), Keyspace: m.Keyspace, Sizes: m.Sizes}
		},
		checksumsMessage, readChecksums,
	),
	row("Floors", viaRPC, "low-water marks of",
		func(h coord.Header, r coord.LowWaterMarksRequest) *pb.FloorsRequest {
			raise := convert.Each(r.Raise, lowWaterMarkMessage)
			return &pb.FloorsRequest{Epoch: h.Epoch, Generation: h.Generation, Raise: raise}
		},
		func(m *pb.FloorsRequest) coord.NodeRequest {
			return coord.LowWaterMarksRequest{Raise: convert.Each(m.Raise, readLowWaterMark)}
		},
		func(_ coord.LowWaterMarksRequest, marks []coord.LowWaterMark) *pb.FloorsResponse {
			return &pb.FloorsResponse{LowWaterMarks: convert.Each(marks, lowWaterMarkMessage)}
		},
		func(_ coord.LowWaterMarksRequest, m *pb.FloorsResponse) ([]coord.LowWaterMark, error) {
			return readLowWaterMarks(m.LowWaterMarks)
		},
	),
	row("OpenPromises", viaRPC, "promises of",
		func(h coord.Header, r coord.PromisesRequest) *pb.OpenPromisesRequest {
			return &pb.OpenPromisesRequest{Epoch: h.Epoch, Generation: h.Generation, RefuseFor: int64(r.RefuseFor)}
		},
		func(m *pb.OpenPromisesRequest) coord.NodeRequest {
			return coord.PromisesRequest{RefuseFor: time.Duration(m.RefuseFor)}
		},
		promisesMessage, readPromises,
	),

	// Removal.

	row("Strip", viaRPC, "strip expired values on", stripMessage, readStrip, strippedMessage, readStripped),
	row("Forget", viaRPC, "forget the stamped keys of",
		func(h coord.Header, r coord.ForgetRequest) *pb.ForgetRequest {
			return &pb.ForgetRequest{
				Epoch: h.Epoch, Generation: h.Generation, Raise: r.Raise, Drop: r.Drop, Keyspaces: r.Keyspaces,
			}
		},
		func(m *pb.ForgetRequest) coord.NodeRequest {
			return coord.ForgetRequest{Raise: m.Raise, Drop: m.Drop, Keyspaces: m.Keyspaces}
		},
		func(_ coord.ForgetRequest, r coord.ForgetResponse) *pb.ForgetResponse {
			return &pb.ForgetResponse{Horizon: r.Horizon, Highest: r.Highest, Keyspaces: r.Keyspaces}
		},
		func(_ coord.ForgetRequest, m *pb.ForgetResponse) (coord.ForgetResponse, error) {
			return coord.ForgetResponse{Horizon: m.Horizon, Highest: m.Highest, Keyspaces: m.Keyspaces}, nil
		},
	),
	row("Prune", viaRPC, "prune",
		func(h coord.Header, r coord.PruneRequest) *pb.PruneRequest {
			return &pb.PruneRequest{
				Generation: h.Generation, Topology: topologyIDMessage(r.Topology), Keyspace: r.Keyspace, Start: r.Start,
				Deleted: r.Deleted, Spans: convert.Each(r.Spans, spanMessage), Since: r.Since,
			}
		},
		func(m *pb.PruneRequest) coord.NodeRequest {
			return coord.PruneRequest{
				Topology: readTopologyID(m.Topology), Keyspace: m.Keyspace, Start: m.Start,
				Deleted: m.Deleted, Spans: convert.Each(m.Spans, readSpan), Since: m.Since,
			}
		},
		func(_ coord.PruneRequest, r coord.PruneResponse) *pb.PruneResponse {
			return &pb.PruneResponse{
				Keyspace: r.Keyspace, Start: r.Start, Incarnation: r.Incarnation,
				Visited: r.Visited, Dropped: r.Dropped, NodeKeys: r.NodeKeys, KeyspaceBytes: r.KeyspaceBytes,
			}
		},
		func(_ coord.PruneRequest, m *pb.PruneResponse) (coord.PruneResponse, error) {
			return coord.PruneResponse{
				Keyspace: m.Keyspace, Start: m.Start, Incarnation: m.Incarnation,
				Visited: m.Visited, Dropped: m.Dropped, NodeKeys: m.NodeKeys, KeyspaceBytes: m.KeyspaceBytes,
			}, nil
		},
	),
	row("Discard", viaRPC, "discard the damaged ranges of",
		func(h coord.Header, r coord.DiscardRequest) *pb.DiscardRequest {
			spans := convert.Each(r.Spans, spanMessage)
			return &pb.DiscardRequest{Epoch: h.Epoch, Generation: h.Generation, Spans: spans}
		},
		func(m *pb.DiscardRequest) coord.NodeRequest {
			return coord.DiscardRequest{Spans: convert.Each(m.Spans, readSpan)}
		},
		doneMessage[pb.DiscardResponse], readDone,
	),
	row("Clear", viaRPCAtOnce, "clear the disk of",
		func(_ coord.Header, r coord.ClearRequest) *pb.ClearRequest {
			return &pb.ClearRequest{Below: r.Below, Uuid: r.UUID}
		},
		func(m *pb.ClearRequest) coord.NodeRequest { return coord.ClearRequest{Below: m.Below, UUID: m.Uuid} },
		func(_ coord.ClearRequest, cleared bool) *pb.ClearResponse { return &pb.ClearResponse{Cleared: cleared} },
		func(_ coord.ClearRequest, m *pb.ClearResponse) (bool, error) { return m.Cleared, nil },
	),
	row("Erase", viaRPC, "erase the dead values of",
		func(h coord.Header, r coord.EraseRequest) *pb.EraseRequest {
			return &pb.EraseRequest{
				Generation: h.Generation, Deadline: int64(r.Deadline), Settled: r.Settled, Compact: r.Compact,
			}
		},
		func(m *pb.EraseRequest) coord.NodeRequest {
			return coord.EraseRequest{Deadline: time.Duration(m.Deadline), Settled: m.Settled, Compact: m.Compact}
		},
		func(_ coord.EraseRequest, r coord.EraseResponse) *pb.EraseResponse {
			return &pb.EraseResponse{
				HoldsExpired: r.HoldsExpired, Left: uint32(r.Left), Waiting: r.Waiting,
				Failure: strings.ToValidUTF8(r.Failure, "\uFFFD"),
			}
		},
		func(_ coord.EraseRequest, m *pb.EraseResponse) (coord.EraseResponse, error) {
			return coord.EraseResponse{
				HoldsExpired: m.HoldsExpired, Left: int(m.Left), Waiting: m.Waiting, Failure: m.Failure,
			}, nil
		},
	),

	// Backups.

	row("Hold", viaRPCAtOnce, "hold the commits of",
		func(h coord.Header, r coord.HoldRequest) *pb.HoldRequest {
			return &pb.HoldRequest{
				Epoch: h.Epoch, Generation: h.Generation, Snapshot: uint64(r.Snapshot), Limit: int64(r.Limit),
			}
		},
		func(m *pb.HoldRequest) coord.NodeRequest {
			return coord.HoldRequest{Snapshot: coord.SnapshotID(m.Snapshot), Limit: time.Duration(m.Limit)}
		},
		func(_ coord.HoldRequest, at coord.Moment) *pb.HoldResponse {
			return &pb.HoldResponse{At: momentMessage(at)}
		},
		func(_ coord.HoldRequest, m *pb.HoldResponse) (coord.Moment, error) { return readMoment(m.At), nil },
	),
	row("Release", viaRPCAtOnce, "release the commits of",
		func(_ coord.Header, r coord.ReleaseRequest) *pb.ReleaseRequest {
			return &pb.ReleaseRequest{Snapshot: uint64(r.Snapshot), Base: markMessage(r.Base)}
		},
		func(m *pb.ReleaseRequest) coord.NodeRequest {
			return coord.ReleaseRequest{Snapshot: coord.SnapshotID(m.Snapshot), Base: readMark(m.Base)}
		},
		func(_ coord.ReleaseRequest, d coord.Delta) *pb.ReleaseResponse {
			return &pb.ReleaseResponse{Lineage: uint32(d.Lineage), Known: d.Known, Keyspaces: d.Keyspaces}
		},
		func(_ coord.ReleaseRequest, m *pb.ReleaseResponse) (coord.Delta, error) {
			lineage := coord.Lineage(min(m.Lineage, math.MaxUint8))
			return coord.Delta{Lineage: lineage, Known: m.Known, Keyspaces: m.Keyspaces}, nil
		},
	),
	row("CloseSnapshot", viaRPC, "close the snapshot of",
		func(_ coord.Header, r coord.CloseSnapshotRequest) *pb.CloseSnapshotRequest {
			return &pb.CloseSnapshotRequest{Mark: markMessage(r.Mark), Remember: r.Remember}
		},
		func(m *pb.CloseSnapshotRequest) coord.NodeRequest {
			return coord.CloseSnapshotRequest{Mark: readMark(m.Mark), Remember: m.Remember}
		},
		doneMessage[pb.CloseSnapshotResponse], readDone,
	),
}

func doneMessage[Out, Request any](Request, coord.Done) *Out { return new(Out) }

func readDone[Request, Out any](Request, *Out) (coord.Done, error) { return coord.Done{}, nil }
