package pebble

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/google/uuid"
)

// identity is what a data directory says about itself, as JSON.
type identity struct {
	Format int    `json:"format"` // of keys and records
	ID     string `json:"id"`     // of the node
	UUID   string `json:"uuid"`   // made with the directory
}

const (
	// indexedFormat is the first format with the index of keyspaces.
	indexedFormat = 2
	// dataFormat is the newest format that this release knows, and the one that it writes.
	dataFormat = indexedFormat
)

// identify reads the directory's identity and compares it with the node's id. A new
// directory gets one.
func (n *Node) identify() (identity, error) {
	text, err := n.get([]byte(identityKey))
	if err != nil {
		return identity{}, fmt.Errorf("read identity: %w", err)
	}
	if text == nil {
		return n.newIdentity()
	}
	var found identity
	if err := json.Unmarshal(text, &found); err != nil {
		return identity{}, fmt.Errorf("read identity: %w", err)
	}
	switch {
	case found.Format > dataFormat:
		return identity{}, fmt.Errorf("its format is %d, and this release knows formats up to %d: only a newer release can open it", found.Format, dataFormat)
	case found.ID != n.opts.ID:
		return identity{}, fmt.Errorf("it belongs to node %q, not to %q", found.ID, n.opts.ID)
	}
	return found, nil
}

func (n *Node) newIdentity() (identity, error) {
	it, err := n.db.NewIter(nil)
	if err != nil {
		return identity{}, explain(err)
	}
	used := it.First()
	if err := it.Close(); err != nil {
		return identity{}, explain(err)
	}
	if used {
		return identity{}, errors.New("it holds a Pebble database without the identity of a storage node: it is damaged, or belongs to another program")
	}
	created := identity{Format: dataFormat, ID: n.opts.ID, UUID: uuid.NewString()}
	b := n.newBatch()
	defer b.Close()
	b.setIdentity(created)
	return created, b.commit()
}

func (b *batch) setIdentity(i identity) { b.setJSON([]byte(identityKey), i) }

func (b *batch) setJSON(key []byte, value any) {
	text, err := json.Marshal(value)
	b.keep(err)
	b.set(key, text)
}
