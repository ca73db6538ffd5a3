package undo

import (
	"context"
	"encoding/json"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/bulk"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// maxContents is the most keys for whose contents one request may ask.
const maxContents = 32

// absentLine stands for the line that a dump lacks if a key is absent. A script could mistake null for a missing field.
const absentLine = `{"absent":true}`

// contentReader reads what the conflicts of a batch hold now. It keeps only one response in memory.
type contentReader struct {
	job    *job
	tenant *tenant
	unread []*pb.UndoChange
	ready  []*pb.UndoContent
	window int // window is the number of keys in the next request.
}

func (u *job) newContentReader(t *tenant, batch []difference) *contentReader {
	r := &contentReader{job: u, tenant: t, window: maxContents}
	for _, d := range batch {
		if d.Action == ActionConflict {
			r.unread = append(r.unread, &pb.UndoChange{Key: d.Change.Key, Keep: true})
		}
	}
	return r
}

// next returns the content of the next conflict, or nil if the coordinator is of a release that does not tell it.
func (r *contentReader) next(ctx context.Context) (*pb.UndoContent, error) {
	if len(r.ready) == 0 {
		changes := r.unread[:min(len(r.unread), r.window)]
		req := &pb.UndoChangesRequest{Plan: true, WithContents: true, Changes: changes}
		response, err := r.job.send(ctx, r.tenant, req)
		if err != nil {
			return nil, err
		}

		r.ready = response.Contents
		if len(r.ready) == 0 {
			r.ready = make([]*pb.UndoContent, len(changes))
		}
		r.unread = r.unread[len(r.ready):]
		// The coordinator reads all keys of a request, also those whose values do not fit into the response.
		r.window = min(2*len(r.ready), maxContents)
	}
	content := r.ready[0]
	r.ready = r.ready[1:]
	return content, nil
}

// currentLine returns Decision.Current for a stored key. The content may be nil.
func currentLine(key string, c *pb.UndoContent) json.RawMessage {
	switch {
	case c == nil:
		return nil
	case !c.Exists:
		return json.RawMessage(absentLine)
	case c.Type == coord.TypeString.String():
		return dumpLine(key, coord.TypeString, c.Value, c.ExpiresAtMs)
	}
	valueType, err := collection.ParseType(c.Type)
	if err != nil {
		return nil // The type is of a later release.
	}
	return dumpLine(key, valueType, c.Value, c.ExpiresAtMs)
}

// lastGoodLine returns Decision.LastGood. A value that has expired by now is absent, as the undo would leave it.
func (d *difference) lastGoodLine(now time.Time) json.RawMessage {
	switch {
	case d.NoTarget || d.Doubtful:
		return nil
	case len(d.Change.FromHead) == 0:
		return json.RawMessage(absentLine)
	}
	head, _, err := headcodec.DecodeHead(d.Change.FromHead, nil)
	switch {
	case err != nil:
		return nil
	case !head.Live(now):
		return json.RawMessage(absentLine)
	}
	return dumpLine(d.Change.Key, head.Type, d.Change.FromValue, head.Expires/int64(time.Millisecond))
}

// dumpLine returns a key's line in a dump, or nil for a damaged collection, which must not stop the undo.
func dumpLine(stored string, valueType coord.ValueType, value []byte, expiresAtMs int64) json.RawMessage {
	db, key, _ := keyname.Parse(stored)
	line, err := bulk.MarshalRecord(bulk.Entry{DB: db, Key: key, Type: valueType, Value: value, Expires: expiresAtMs})
	if err != nil {
		return nil
	}
	return line
}
