package prune

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// cursor is how far a walk has got in a node's index. The zero cursor precedes all keyspaces.
type cursor struct {
	Keyspace    string `json:"keyspace"`
	Start       []byte `json:"start"`       // Start is no string, because JSON would change bytes that are not UTF-8.
	Incarnation uint64 `json:"incarnation"` // Incarnation is the node's run in which all steps were taken.
	Visited     int64  `json:"visited"`
	Dropped     int64  `json:"dropped"`

	announced string // announced is the last keyspace of whose deletion the node was told.
}

// outdatedBy reports whether the node has restarted since the earlier steps, and so may have lost their drops.
func (c *cursor) outdatedBy(resp *coord.PruneResponse) bool {
	return c.Incarnation != 0 && c.Incarnation != resp.Incarnation
}

func (c *cursor) advance(resp *coord.PruneResponse) {
	c.Keyspace = resp.Keyspace
	c.Start = []byte(resp.Start)
	c.Incarnation = resp.Incarnation
	c.Visited += resp.Visited
	c.Dropped += resp.Dropped
}

const checkpointEvery = 5 * time.Second

// checkpoint keeps the cursor of a node's cleanup in the metadata store, so that any coordinator can continue.
type checkpoint struct {
	store coord.Checkpoints
	name  string
	scope scope

	due    time.Time
	exists bool
}

// scope is what a cursor is valid for. Under another ring or on another disk, keys behind the cursor may have to go.
type scope struct {
	Epoch uint64 `json:"epoch"`
	Disk  string `json:"disk"`
}

// savedCursor is the content of a checkpoint.
type savedCursor struct {
	scope
	cursor
}

func newCheckpoint(store coord.Checkpoints, v *cluster.View, p *cluster.Peer) *checkpoint {
	return &checkpoint{
		store: store, name: "cleanup/" + p.Node.ID, scope: scope{v.Topology.Epoch, p.Node.UUID},
		due: time.Now().Add(checkpointEvery),
	}
}

// load returns the saved cursor if it is valid, and otherwise the zero cursor.
func (c *checkpoint) load(ctx context.Context) (cursor, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	text, err := c.store.Checkpoint(ctx, c.name)
	if err != nil || text == nil {
		return cursor{}, err
	}
	c.exists = true

	var saved savedCursor
	if err := json.Unmarshal(text, &saved); err != nil || saved.scope != c.scope {
		return cursor{}, nil // Beginning again is always right.
	}
	return saved.cursor, nil
}

func (c *checkpoint) saveIfDue(ctx context.Context, at cursor) error {
	if time.Now().Before(c.due) {
		return nil
	}
	text, err := json.Marshal(savedCursor{c.scope, at})
	if err != nil {
		return fmt.Errorf("encode checkpoint %q: %w", c.name, err)
	}
	c.due = time.Now().Add(checkpointEvery)
	c.exists = true
	return c.write(ctx, text)
}

func (c *checkpoint) remove(ctx context.Context) error {
	if !c.exists {
		return nil
	}
	return c.write(ctx, nil)
}

func (c *checkpoint) write(ctx context.Context, text []byte) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return c.store.SaveCheckpoint(ctx, c.name, text)
}
