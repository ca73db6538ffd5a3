package coord

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"unicode"
)

// NodeStatus is a storage node's membership. It does not tell whether the node
// can be reached.
type NodeStatus string

// An active node holds its ranges, an inactive one is joining, and a draining
// one is leaving.
const (
	NodeActive   NodeStatus = "active"
	NodeInactive NodeStatus = "inactive"
	NodeDraining NodeStatus = "draining"
)

// CheckZone returns an error unless s is empty or the name of a zone: up to MaxIDBytes
// without spaces and control characters.
func CheckZone(s string) error {
	if len(s) > MaxIDBytes || strings.ContainsFunc(s, func(r rune) bool { return unicode.IsControl(r) || unicode.IsSpace(r) || r == unicode.ReplacementChar }) {
		return fmt.Errorf("want a name of up to %d bytes without spaces and control characters", MaxIDBytes)
	}
	return nil
}

// StorageNode is a registered storage node.
type StorageNode struct {
	ID           string     `json:"id"`
	UUID         string     `json:"uuid,omitempty"` // of its data directory; empty until it was first reached
	Host         string     `json:"host"`
	Port         int        `json:"port"`
	VirtualNodes int        `json:"virtual_nodes"`
	Status       NodeStatus `json:"status"`
	// Zone is where the node runs. Nodes in a zone may fail together.
	Zone string `json:"zone,omitempty"`
	// PlacedZone is the zone that the choice of replicas uses. It may differ from
	// Zone until an operator applies the zones, because that moves data.
	PlacedZone string `json:"placed_zone,omitempty"`
	// Joined is the version of the topology with which the node became a member, or 0. A
	// node that has left and joined again has another one.
	Joined uint64 `json:"joined,omitempty"`
	// CleanupEpoch is the epoch since which the node may hold keys that it does not
	// own, or 0. The node receives no range until it has dropped them.
	CleanupEpoch uint64 `json:"unswept,omitempty"`
	// Generation is the highest known generation of its disk. A disk with a
	// lower one is an older copy, and has no vote.
	Generation uint64 `json:"generation,omitempty"`
	// Synced is set only in order to connect to a node that has moved. It is Heartbeat.Synced
	// of the former connection.
	Synced uint64 `json:"-"`
}

// Address returns HOST:PORT.
func (n StorageNode) Address() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }
