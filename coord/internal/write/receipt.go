package write

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// The receipt of a Write that is Stamped has this format, in which integers are unsigned varints:
//
//	content | timestamp | writer | part | entries | (id's size | id | counter | updated) for each entry | response
//
// If content is not 0, the version is the one that the write replaces (see outcome). Any other receipt has withVersion
// in front of that, or before coord.ClusterVersion9 only the response.

// withVersion begins no encoded response.
const withVersion = "\xff"

// version identifies a change of a key for a client.
type version struct {
	change coord.ChangeID
	clock  coord.Clock
}

// outcome is what a run of a write's function has decided. A receipt keeps the version, the content and the response.
type outcome struct {
	version
	// content is 0 unless only the unlock chooses the version (see findVersion). It then is the contentOf what the
	// write stores, and version is the one that the write replaces.
	content    uint64
	response   any
	time       time.Time // time is when the function has run.
	unchanged  bool      // unchanged is as in coord.UpdateResult.
	duplicate  bool      // duplicate is set if another attempt has stored the named version.
	freesLater bool      // freesLater is set if the write makes room only at its unlock.
}

var errCorrupt = fmt.Errorf("decode the version of a write: %w", coord.ErrCorrupt)

// encode is coord.TransactionRequest.Encode.
func (w *Write) encode(response any) []byte {
	o := response.(*outcome)
	if w.bare {
		return w.Encode(o.response)
	}
	var b []byte
	if !w.Stamped {
		b = []byte(withVersion)
	}
	b = binary.AppendUvarint(b, o.content)
	return append(o.version.append(b), w.Encode(o.response)...)
}

// decode is coord.TransactionRequest.Decode.
func (w *Write) decode(b []byte) (_ any, err error) {
	o := new(outcome)
	hasVersion := w.Stamped
	if !w.Stamped {
		b, hasVersion = bytes.CutPrefix(b, []byte(withVersion))
	}
	if hasVersion {
		if b, err = o.decodeVersion(b); err != nil {
			return nil, err
		}
	}
	o.response, err = w.Decode(b)
	return o, err
}

func (v *version) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(v.change.Timestamp))
	b = binary.AppendUvarint(b, uint64(v.change.Writer))
	b = binary.AppendUvarint(b, uint64(v.change.Part))
	b = binary.AppendUvarint(b, uint64(len(v.clock)))
	for _, e := range v.clock {
		b = binary.AppendUvarint(b, uint64(len(e.ID)))
		b = append(b, e.ID...)
		b = binary.AppendUvarint(b, uint64(e.Counter))
		b = binary.AppendUvarint(b, uint64(e.Updated))
	}
	return b
}

// decodeVersion reads the content and the version, and returns the remaining bytes.
func (o *outcome) decodeVersion(b []byte) (rest []byte, err error) {
	number := func() uint64 {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			err = errCorrupt
			return 0
		}
		b = b[size:]
		return n
	}

	o.content = number()
	o.change.Timestamp = int64(number())
	o.change.Writer = uint32(number())
	o.change.Part = uint32(number())
	for range number() {
		size := number()
		if err != nil || size > uint64(len(b)) {
			return nil, errCorrupt
		}
		e := coord.ClockEntry{ID: string(b[:size])}
		b = b[size:]
		e.Counter = int64(number())
		e.Updated = int64(number())
		o.clock = append(o.clock, e)
	}
	return b, err
}
