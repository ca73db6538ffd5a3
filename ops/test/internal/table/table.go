// Package table damages the tables of storage nodes.
package table

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/pairdb/coordinator/ring"
)

// Corrupt changes a byte in the content of a table, and returns its offset. It chooses the block
// nearest to a token among those that lie between other blocks of records, so the node's own state
// stays intact and the node can start. It fails if the records fill fewer than three blocks.
func Corrupt(content []byte, token ring.Token) (offset uint64, err error) {
	const records = 'r' // the first byte of their keys
	r, err := sstable.NewMemReader(content, sstable.ReaderOptions{})
	if err != nil {
		return 0, err
	}
	defer r.Close()
	it, err := r.NewIter(sstable.NoTransforms, []byte{records}, []byte{records + 1}, sstable.AssertNoBlobHandles)
	if err != nil {
		return 0, err
	}
	defer it.Close()
	key := binary.BigEndian.AppendUint64([]byte{records}, uint64(token))
	var ends []uint64 // of the blocks with records
	nearest := 0
	for kv := it.SeekGE([]byte{records}, 0); kv != nil; kv = it.Next() {
		end, err := r.EstimateDiskUsage([]byte{0}, kv.K.UserKey, sstable.NoReadEnv)
		if err != nil {
			return 0, err
		}
		if !slices.Contains(ends, end) {
			ends = append(ends, end)
		}
		if bytes.Compare(kv.K.UserKey[:len(key)], key) <= 0 {
			nearest = len(ends) - 1
		}
	}
	if len(ends) < 3 {
		return 0, fmt.Errorf("the records fill only %d blocks", len(ends))
	}
	offset, err = blockAt(r, ends[min(max(nearest, 1), len(ends)-2)-1])
	if err != nil {
		return 0, err
	}
	offset += 10
	content[offset] ^= 0xff
	return offset, nil
}

// blockAt returns the offset of the data block that begins at a result of EstimateDiskUsage. That estimate includes a
// share of the value blocks, which a table has if a snapshot has kept older versions.
func blockAt(r *sstable.Reader, estimate uint64) (uint64, error) {
	properties, err := r.ReadPropertiesBlock(context.Background(), nil)
	if err != nil {
		return 0, err
	}
	layout, err := r.Layout()
	if err != nil {
		return 0, err
	}

	const rounding = 2
	offset := estimate * properties.DataSize / (properties.DataSize + properties.ValueBlocksSize)
	for _, block := range layout.Data {
		if block.Offset+rounding >= offset {
			return block.Offset, nil
		}
	}
	return 0, fmt.Errorf("no block begins at byte %d", offset)
}
