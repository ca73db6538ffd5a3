package scripts

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script"
)

// Store accesses a tenant's stored scripts (see entry.Scripts). The reply of a method is an error, or nil.
type Store interface {
	Read(digit byte) ([]byte, *resp.Reply)
	// Update changes the bucket of each digit.
	Update(digits string, adds int, timeout time.Duration, change func([]byte) []byte) *resp.Reply
}

// A tenant's scripts are stored in one bucket for each first digit of a SHA. So the space is bounded without
// lifetimes, and SCRIPT FLUSH needs no listing.
const (
	shaBytes, digits = 40, "0123456789abcdef"
	bucketScripts    = 256
	bucketBytes      = 2 << 20
	// bucketEvalBytes limits the scripts of EVAL, apart from a single large one, so that generated scripts leave room
	// for leases within the smallest quota.
	bucketEvalBytes = 6 << 10
	// evalTimeout limits how long EVAL waits for the script to be stored. storeTimeout limits SCRIPT LOAD and SCRIPT FLUSH.
	evalTimeout, storeTimeout = time.Second, time.Minute
)

// A bucket is encoded as a Protocol Buffers message. Each field is a source, the oldest first, and the field's number
// says which command has sent the source.
const fromLoad, fromEval protowire.Number = 1, 2

type storedScript struct {
	from   protowire.Number
	source []byte
}

func decodeBucket(b []byte) (all []storedScript) {
	for {
		from, _, tag := protowire.ConsumeTag(b)
		source, size := protowire.ConsumeBytes(b[max(tag, 0):])
		if tag < 0 || size < 0 {
			return all
		}
		all, b = append(all, storedScript{from, source}), b[tag+size:]
	}
}

// addTo returns a bucket that includes s. A full bucket loses the oldest scripts, beginning with the scripts of EVAL.
// A script of EVAL never displaces a script of SCRIPT LOAD.
func (s storedScript) addTo(bucket []byte) (next []byte) {
	all := decodeBucket(bucket)
	if i := slices.IndexFunc(all, func(o storedScript) bool { return bytes.Equal(o.source, s.source) }); i >= 0 {
		if all[i].from == fromLoad || s.from == fromEval {
			return bucket
		}
		all = slices.Delete(all, i, i+1)
	}
	all = append(all, s)
	size := map[protowire.Number]int{}
	for _, o := range all {
		size[o.from] += len(o.source)
	}
	for {
		i := slices.IndexFunc(all, func(o storedScript) bool { return o.from == fromEval })
		full := len(all) > bucketScripts || size[fromLoad]+size[fromEval] > bucketBytes
		if !full && (size[fromEval] <= bucketEvalBytes || size[fromEval] == len(all[i].source)) {
			break
		}
		i = max(i, 0)
		size[all[i].from] -= len(all[i].source)
		all = slices.Delete(all, i, i+1)
	}
	for _, o := range all {
		next = protowire.AppendBytes(protowire.AppendTag(next, o.from, protowire.BytesType), o.source)
	}
	return next
}

// store makes a script known to all coordinators. The result is an error reply, or nil.
func store(s Store, sha string, from protowire.Number, source []byte, timeout time.Duration) *resp.Reply {
	return s.Update(sha[:1], len(source), timeout, storedScript{from, bytes.Clone(source)}.addTo)
}

// fetch reads the bucket of a SHA, which must be in lower case, and returns the bucket's sources by SHA.
func fetch(from Store, sha string) (sources map[string][]byte, failed *resp.Reply) {
	if len(sha) != shaBytes || strings.Trim(sha, digits) != "" {
		return nil, nil
	}
	bucket, failed := from.Read(sha[0])
	sources = map[string][]byte{}
	for _, s := range decodeBucket(bucket) {
		sources[script.SHA(s.source)] = s.source
	}
	return sources, failed
}

// exists answers SCRIPT EXISTS. Each bucket is read at most once, and only for a script that is not cached.
func (r *Runner) exists(c Client, names [][]byte) command.Task {
	known, stored, read := make([]resp.Reply, len(names)), map[string]bool{}, map[byte]bool{}
	for i, name := range names {
		sha := strings.ToLower(string(name))
		cached := r.cache.get(c.Tenant(), sha) != nil
		if !cached && sha != "" && !read[sha[0]] {
			sources, failed := fetch(r.stored(c), sha)
			if failed != nil {
				return storeFault(failed)
			}
			read[sha[0]] = sources != nil
			for found := range sources {
				stored[found] = true
			}
		}
		known[i] = resp.Boolean(cached || stored[sha])
	}
	return command.Replied(resp.Array(known...))
}

func storeFault(failed *resp.Reply) command.Task {
	return command.Task{Reply: *failed, Fault: command.StoreFault}
}
