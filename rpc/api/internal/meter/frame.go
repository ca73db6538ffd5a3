package meter

import "encoding/binary"

const (
	prefaceBytes = 24 // that a client sends before its first frame
	headerBytes  = 9  // of a frame
)

// Types of frames.
const (
	dataFrame    = 0
	headersFrame = 1
	resetFrame   = 3
)

// frame is the header of a frame.
type frame struct {
	length int // of the payload
	kind   byte
	last   bool // END_STREAM, for data and headers
	stream uint32
}

func parseFrame(header []byte) frame {
	return frame{
		length: int(binary.BigEndian.Uint32(header) >> 8), kind: header[3], last: header[4]&1 != 0,
		stream: binary.BigEndian.Uint32(header[5:]) &^ (1 << 31),
	}
}

// scanner finds frames in bytes that are split anywhere.
type scanner struct {
	header  [headerBytes]byte
	filled  int // bytes of header
	payload int // bytes to skip
}

// scan calls found for each frame whose header ends in p.
func (s *scanner) scan(p []byte, found func(frame)) {
	for len(p) > 0 {
		skipped := min(s.payload, len(p))
		s.payload -= skipped
		copied := copy(s.header[s.filled:], p[skipped:])
		p = p[skipped+copied:]
		if s.filled += copied; s.filled == headerBytes {
			f := parseFrame(s.header[:])
			s.filled, s.payload = 0, f.length
			found(f)
		}
	}
}
