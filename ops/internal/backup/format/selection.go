package format

import (
	"fmt"
	"io"
)

// Blocks yields the blocks of a file, or those of a Selection, as a Reader does.
type Blocks interface {
	Next() (*Block, error)
	Contents() *Contents
}

// PartError is a failure to read a tenant's part of a file with an index. The other parts may be intact.
type PartError struct {
	Tenant string
	Err    error
}

func (e *PartError) Error() string {
	return fmt.Sprintf("%v (in the part of tenant %q)", e.Err, e.Tenant)
}

func (e *PartError) Unwrap() error { return e.Err }

// Selection is a file as it would be with only some of its tenants. Its Contents lists no nodes, and its End has the
// totals of the whole file. A Selection is not safe for concurrent use before it was read to its end once.
type Selection struct {
	index    Index // index knows only the size of the file.
	contents Contents
	end      End
	parts    []*part
}

// part is the blocks of one tenant, from its Tenant block to its TenantEnd block.
type part struct {
	extent
	verified []digest // verified has the digest of each block, once the part was read without damage.
}

// EmptySelection returns the selection of a file that names none of the selected tenants. It reads nothing.
func EmptySelection(c *Contents, end *End) *Selection { return &Selection{contents: *c, end: *end} }

// Read returns the blocks of the selection, and takes one range from the file for each part.
//
// The first reading can verify a part only at its end. A later reading compares each block with the first reading
// before it returns the block. So the caller acts only on verified data, even if the file changes in between.
func (s *Selection) Read(file Ranges) Blocks {
	return &selectionReader{Selection: s, file: file, rest: s.parts}
}

// selectionReader is a position in a Selection.
type selectionReader struct {
	*Selection
	file         Ranges
	begun, ended bool
	rest         []*part  // rest begins with the current part.
	reader       *Reader  // reader is in the current part, and nil before its first block.
	digests      []digest // digests has those of the current part's blocks so far.
}

func (s *selectionReader) Contents() *Contents { return &s.contents }

func (s *selectionReader) Next() (*Block, error) {
	switch {
	case !s.begun:
		s.begun = true
		return &Block{Kind: KindContents, Contents: &s.contents}, nil
	case s.ended:
		return nil, io.EOF
	case len(s.rest) == 0:
		s.ended = true
		return &Block{Kind: KindEnd, End: &s.end}, nil
	}

	p := s.rest[0]
	block, err := s.nextOf(p)
	if err != nil {
		return nil, &PartError{p.ID, err}
	}
	if block.Kind == KindTenantEnd {
		s.rest = s.rest[1:]
		s.reader = nil
		s.digests = nil
	}
	return block, nil
}

// nextOf reads and checks the next block of a part.
func (s *selectionReader) nextOf(p *part) (_ *Block, err error) {
	if s.reader == nil {
		if s.reader, err = s.index.open(s.file, p.extent); err != nil {
			return nil, err
		}
		// The reader continues as if it had just read the contents of a file with only this tenant.
		s.reader.format = s.contents.Format()
		s.reader.contents.Tenants = []string{p.ID}
		s.reader.last = KindContents
	}
	block, err := s.reader.next()
	if err != nil {
		return nil, err
	}

	number := len(s.digests)
	s.digests = append(s.digests, s.reader.digest)
	switch {
	case p.verified != nil && (number >= len(p.verified) || p.verified[number] != s.reader.digest):
		return nil, &DamageError{
			Offset: block.Offset, Found: "a block that has changed since it was verified", Want: "the same block",
		}
	case p.verified == nil && block.Kind == KindTenantEnd:
		if err := p.check(s.reader.extent.SHA256); err != nil {
			return nil, err
		}
		p.verified = s.digests
	}
	return block, nil
}
