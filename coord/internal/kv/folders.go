package kv

import (
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// folders is the state of a listing with a delimiter. Without a delimiter, its methods change nothing.
//
// One live key proves a folder, so each node leaves a folder after the first key that is live on that node. The merged
// responses are complete up to the first such key. If that key turns out to be dead, they say nothing about the rest of
// the folder, and the listing must scan again from there.
type folders struct {
	prefix, delimiter string
	listed            string // listed is the last folder that this page or an earlier one has listed.
	// needsAllKeys is set after a node has left a folder at a dead key. That node may have missed many deletions, each
	// of which would cost a scan. So the nodes send all keys, until a scan ends within a listed folder.
	needsAllKeys bool
}

func newFolders(req *coord.KeysRequest) folders {
	f := folders{prefix: req.Prefix, delimiter: req.Delimiter}
	if req.After != nil && req.After.PastFolder {
		f.listed = f.of(req.After.Key)
	}
	return f
}

// of returns the folder that contains a key, or "" if the key is listed by its own name.
func (f *folders) of(key string) string { return coord.Folder(key, f.prefix, f.delimiter) }

// inListed reports whether a key is in the folder that was listed last.
func (f *folders) inListed(key string) bool {
	return f.listed != "" && strings.HasPrefix(key, f.listed)
}

// narrow lets a scan leave out the keys that cannot add a folder. Nodes that ignore the delimiter still obey Skip.
func (f *folders) narrow(scan coord.ListRequest) coord.ListRequest {
	if scan.After != nil && f.inListed(scan.After.Key) {
		scan.Skip = append(slices.Clip(scan.Skip), f.listed)
		f.needsAllKeys = false
	}
	if !f.needsAllKeys {
		scan.Delimiter = f.delimiter
	}
	return scan
}

// dropRedundant removes a folder's keys after one that proves the folder, or at which a node has left the folder.
// Those keys would otherwise cost quorum reads.
func (f *folders) dropRedundant(found []cluster.FoundKey, proves func(*cluster.FoundKey) bool) []cluster.FoundKey {
	if f.delimiter == "" {
		return found
	}

	kept := found[:0]
	endedFolder := ""
	for i := range found {
		key := &found[i]
		folder := f.of(key.Key)
		if folder != "" && folder == endedFolder {
			continue
		}
		if key.EndsFolder || proves(key) {
			endedFolder = folder
		}
		kept = append(kept, *key)
	}
	return kept
}
