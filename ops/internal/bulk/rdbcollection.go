package bulk

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"strconv"

	"github.com/pairdb/coordinator/coord"
)

// maxPackedBytes limits a ziplist, listpack or intset. These formats take a few bytes more per element than PairDB's.
const maxPackedBytes = 2 * coord.MaxValueBytes

// plainNode marks a quicklist node that is a single element, and not a listpack.
const plainNode = 1

var errPacked = errors.New("the packed members are damaged")

// element reads one RDB string, and unpacks the string's elements into b. If b has failed, the string is skipped.
func (f *rdbFile) element(b *builder, unpack func(packed)) {
	if b.err != nil {
		_, _ = f.text(-1)
	} else if text, err := f.text(maxPackedBytes); err != nil {
		b.fail(err)
	} else {
		unpack(packed{text, b})
	}
}

// decimal reads a score that is stored as text. Lengths from 253 stand for NaN and the infinities.
func (f *rdbFile) decimal() []byte {
	n := f.byte()
	if n >= 253 {
		return []byte([...]string{"nan", "inf", "-inf"}[n-253])
	}
	text := make([]byte, n)
	f.read(text)
	return text
}

// packed is the unread rest of a Redis ziplist, listpack or intset.
// Reading past the end marks the collection as damaged.
type packed struct {
	rest []byte
	*builder
}

func (p *packed) take(n uint64) []byte {
	if n > uint64(len(p.rest)) {
		p.fail(errPacked)
		return nil
	}
	taken := p.rest[:n]
	p.rest = p.rest[n:]
	return taken
}

// unsigned reads a little-endian number of at most 8 bytes.
func (p *packed) unsigned(width uint64) uint64 {
	var b [8]byte
	copy(b[:], p.take(width))
	return binary.LittleEndian.Uint64(b[:])
}

// signed returns the digits of the lowest bits of n, as many as size says, in two's complement.
func signed(n, size uint64) []byte { return strconv.AppendInt(nil, int64(n<<(64-size))>>(64-size), 10) }

func (p *packed) addInteger(width uint64) { p.add(signed(p.unsigned(width), 8*width)) }

// more reports whether another element follows before the terminator 0xff.
func (p *packed) more() bool {
	if len(p.rest) == 0 || (p.rest[0] == 0xff && len(p.rest) > 1) {
		p.fail(errPacked)
	}
	return p.err == nil && p.rest[0] != 0xff
}

func unpackNothing(p packed) { p.add(p.rest) }

// unpackIntset reads a Redis intset: the width of the numbers, the count, and the numbers.
func unpackIntset(p packed) {
	width := p.unsigned(4)
	count := p.unsigned(4)
	if (width != 2 && width != 4 && width != 8) || width*count != uint64(len(p.rest)) {
		p.fail(errPacked)
	}
	for p.err == nil && len(p.rest) > 0 {
		p.addInteger(width)
	}
}

// unpackZiplist reads the format of Redis before version 7. After a header of 10 bytes, each element
// has the size of the previous element, an encoding byte, and the content.
func unpackZiplist(p packed) {
	for p.take(10); p.more(); {
		if p.unsigned(1) == 0xfe {
			p.take(4)
		}
		switch first := p.unsigned(1); {
		case first < 0x40:
			p.add(p.take(first))
		case first < 0x80:
			p.add(p.take(first&0x3f<<8 | p.unsigned(1)))
		case first == 0x80:
			p.add(p.take(uint64(bits.ReverseBytes32(uint32(p.unsigned(4))))))
		case first == 0xc0, first == 0xd0, first == 0xe0:
			p.addInteger(2 << (first>>4 - 0xc))
		case first == 0xf0:
			p.addInteger(3)
		case first == 0xfe:
			p.addInteger(1)
		case first > 0xf0 && first < 0xfe:
			p.add(signed(first-0xf1, 64))
		default:
			p.fail(errPacked)
		}
	}
}

// unpackListpack reads the format of Redis 7 and later. After a header of 6 bytes, each element has an
// encoding byte, the content, and the size of both.
func unpackListpack(p packed) {
	for p.take(6); p.more(); {
		before := len(p.rest)
		switch first := p.unsigned(1); {
		case first < 0x80:
			p.add(signed(first, 64))
		case first < 0xc0:
			p.add(p.take(first & 0x3f))
		case first < 0xe0:
			p.add(signed(first<<8|p.unsigned(1), 13))
		case first < 0xf0:
			p.add(p.take(first&0x0f<<8 | p.unsigned(1)))
		case first == 0xf0:
			p.add(p.take(p.unsigned(4)))
		case first <= 0xf4:
			p.addInteger([...]uint64{2, 3, 4, 8}[first-0xf1])
		default:
			p.fail(errPacked)
		}
		p.skipSize(before - len(p.rest))
	}
}

// skipSize skips the size that follows a listpack element, stored with 7 bits in each byte. Some servers
// put a zero in front of a size that exactly fills two or more bytes.
func (p *packed) skipSize(size int) {
	if len(p.rest) > 0 && p.rest[0] == 0 {
		p.take(1)
	}
	p.take(uint64(bits.Len(uint(size))+6) / 7)
}
