package pebble

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// spanSizes responds to coord.ChecksumRequest.Sizes from the hash tree. The caller has begun a scan.
func (n *Node) spanSizes(h coord.Header, req coord.ChecksumRequest) (all []coord.SpanChecksums, err error) {
	totals := n.tree.Totals()
	if !totals.Counted {
		return nil, fmt.Errorf("%w: node %s is still counting its keys", coord.ErrReplicaUnavailable, n.opts.ID)
	}
	diskPerByte := float64(n.liveDiskBytes(totals.Bytes)) / float64(max(totals.Bytes, 1))

	for i, work := 0, 0; i < len(req.Spans) && work < maxChecksumWork; i++ {
		sizes := n.tree.SpanSizes(req.Spans[i], req.Keyspace)
		for at := range sizes {
			sizes[at].DiskBytes = int64(diskPerByte * float64(sizes[at].Bytes))
		}
		all = append(all, sizes)
		work += len(sizes)
	}
	return all, n.epoch.check(h.Epoch)
}

// liveDiskBytes estimates the space that this node's records, of the given size, would take on another node.
// It is the lower of two upper bounds: the files include dead values, and the records' size ignores compression.
func (n *Node) liveDiskBytes(records int64) int64 {
	metrics := n.db.Metrics()
	files := int64(metrics.WAL.Size)
	for _, level := range metrics.Levels {
		files += level.TablesSize
	}

	uncompressed := records
	for _, x := range n.indexer.indexes {
		// A damaged table must not prevent an estimate.
		if bytes, err := n.db.EstimateDiskUsage([]byte{x.namespace()}, []byte{x.namespace() + 1}); err == nil {
			uncompressed += int64(bytes)
		}
	}
	for _, x := range n.secondary.Progress() {
		uncompressed += x.Bytes
	}
	return min(files, uncompressed)
}
