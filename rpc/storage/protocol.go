// Package storage connects coordinators to storage nodes. Client implements
// coord.Replica for a node in another process, and Server serves a coord.Replica.
//
// Operations on single keys travel in batches over a long-lived gRPC stream
// (link.go and exchange.go). All other calls are unary. storagepb/storage.proto
// describes the protocol.
package storage

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Sizes in bytes.
const (
	// largeValue is the size above which a value travels on the stream for large values.
	largeValue = 256 << 10
	// maxKeyspaceBytes bounds the name of a keyspace.
	maxKeyspaceBytes = coord.MaxTenantBytes + coord.MaxKeyspaceBytes
	// maxErrorBytes bounds the text of an error that is sent.
	maxErrorBytes = 512
)

// maxBatchOperations is the number of operations that a node accepts in one message.
const maxBatchOperations = 4096

const (
	// maxHold limits how long a node rejects ballots as busy.
	maxHold = 10 * time.Second
	// maxCallTime is the deadline of an operation that has none.
	maxCallTime = 30 * time.Second
	// maxUnaryTime bounds each call that is not an operation.
	maxUnaryTime = 30 * time.Second
	// pingInterval is how often an idle node is asked for its clock.
	pingInterval = 5 * time.Second
	// keepaliveTime after the last sign of life, gRPC pings the other side. It
	// closes the connection if there is no response within keepaliveTimeout.
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 5 * time.Second
)
