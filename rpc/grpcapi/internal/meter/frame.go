package meter

import "encoding/binary"

const (
	prefaceBytes = 24 // A client sends a preface of this size before the first frame.
	headerBytes  = 9  // Each frame begins with a header of this size.
)

// The following HTTP/2 frame types affect the memory of a stream.
const (
	dataFrame    = 0
	headersFrame = 1
	resetFrame   = 3
)

// frame is the parsed header of an HTTP/2 frame.
type frame struct {
	length int // length is the size of the payload.
	kind   byte
	last   bool // last is the flag END_STREAM of a DATA or HEADERS frame.
	stream uint32
}

func parseFrame(header []byte) frame {
	return frame{
		length: int(binary.BigEndian.Uint32(header) >> 8), kind: header[3], last: header[4]&1 != 0,
		stream: binary.BigEndian.Uint32(header[5:]) &^ (1 << 31),
	}
}

// scanner finds frame headers in a byte stream that arrives in arbitrary pieces.
type scanner struct {
	header  [headerBytes]byte
	filled  int // filled counts the bytes collected in header.
	payload int // payload counts the bytes to skip before the next header.
}

// scan calls found for each frame whose header ends in p.
func (s *scanner) scan(p []byte, found func(frame)) {
	for len(p) > 0 {
		skipped := min(s.payload, len(p))
		s.payload -= skipped
		copied := copy(s.header[s.filled:], p[skipped:])
		p = p[skipped+copied:]
		s.filled += copied
		if s.filled == headerBytes {
			f := parseFrame(s.header[:])
			s.filled = 0
			s.payload = f.length
			found(f)
		}
	}
}
