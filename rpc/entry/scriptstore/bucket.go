package scriptstore

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	bucketScripts = 256
	bucketBytes   = 2 << 20
	// bucketEvalBytes limits the scripts of EVAL, apart from a single large one, so that generated scripts leave room
	// for receipts within the smallest quota.
	bucketEvalBytes = 6 << 10
)

// A bucket is encoded as a Protocol Buffers message. Each field is a source, the oldest first, and the field's number
// says which command has sent the source.
const FromLoad, FromEval protowire.Number = 1, 2

// Script is the source of a script, and the command that has sent it: FromLoad or FromEval.
type Script struct {
	From   protowire.Number
	Source []byte
}

func decodeBucket(b []byte) (all []Script) {
	for {
		from, _, tag := protowire.ConsumeTag(b)
		source, size := protowire.ConsumeBytes(b[max(tag, 0):])
		if tag < 0 || size < 0 {
			return all
		}
		all = append(all, Script{from, source})
		b = b[tag+size:]
	}
}

// addTo returns a bucket that includes s. A full bucket loses the oldest scripts, beginning with the scripts of EVAL.
// A script of EVAL never displaces a script of SCRIPT LOAD.
func (s Script) addTo(bucket []byte) (next []byte) {
	all := decodeBucket(bucket)
	if i := slices.IndexFunc(all, func(o Script) bool { return bytes.Equal(o.Source, s.Source) }); i >= 0 {
		if all[i].From == FromLoad || s.From == FromEval {
			return bucket
		}
		all = slices.Delete(all, i, i+1)
	}
	all = append(all, s)
	size := map[protowire.Number]int{}
	for _, o := range all {
		size[o.From] += len(o.Source)
	}
	for {
		i := slices.IndexFunc(all, func(o Script) bool { return o.From == FromEval })
		full := len(all) > bucketScripts || size[FromLoad]+size[FromEval] > bucketBytes
		if !full && (size[FromEval] <= bucketEvalBytes || size[FromEval] == len(all[i].Source)) {
			break
		}
		i = max(i, 0)
		size[all[i].From] -= len(all[i].Source)
		all = slices.Delete(all, i, i+1)
	}
	for _, o := range all {
		next = protowire.AppendBytes(protowire.AppendTag(next, o.From, protowire.BytesType), o.Source)
	}
	return next
}
