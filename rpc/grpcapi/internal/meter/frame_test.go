package meter

import (
	"bytes"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

func TestFramesAreFoundInAnyPieces(t *testing.T) {
	var wire bytes.Buffer
	framer := http2.NewFramer(&wire, nil)
	framer.WriteData(1, false, make([]byte, 300))
	framer.WriteData(3, true, nil)
	framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID: 1, BlockFragment: []byte{0x88}, EndStream: true, EndHeaders: true,
	})
	framer.WriteRSTStream(5, http2.ErrCodeCancel)
	want := []frame{
		{300, dataFrame, false, 1}, {0, dataFrame, true, 3}, {1, headersFrame, true, 1}, {4, resetFrame, false, 5},
	}
	for size := 1; size <= wire.Len(); size++ {
		var s scanner
		var got []frame
		for piece := range slices.Chunk(wire.Bytes(), size) {
			s.scan(piece, func(f frame) { got = append(got, f) })
		}
		if !slices.Equal(got, want) {
			t.Fatalf("in pieces of %d bytes: %v, want %v", size, got, want)
		}
	}
}
