package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// Summaries of the HCL library's errors about unexpected attributes and blocks.
const (
	unknownAttribute = "Unsupported argument"
	unknownBlock     = "Unsupported block type"
)

// block decodes one block of the file, or the file itself.
//
// There is no separate schema. Looking up an attribute or a nested block declares the name, and close rejects all
// undeclared names. A decoding function must therefore look up every name on every path. A method that decodes a
// value leaves the target unchanged if the attribute is absent, null or invalid.
type block struct {
	*decoder
	path    string // path is the block's full name, such as "server.tls", or "" for the file.
	body    *hclsyntax.Body
	at      hcl.Range // at is the position of the block's header in the file.
	label   string
	labelAt hcl.Range
	// schema holds the names of the attributes and nested blocks that the decoding code has asked for.
	schema hcl.BodySchema
}

// qualify returns the full name of an attribute or a nested block.
func (b *block) qualify(name string) string {
	if b.path == "" {
		return name
	}
	return b.path + "." + name
}

// attr registers an attribute name as allowed in the block, and returns the attribute, or nil if absent.
func (b *block) attr(name string) *hcl.Attribute {
	if s := (hcl.AttributeSchema{Name: name}); !slices.Contains(b.schema.Attributes, s) {
		b.schema.Attributes = append(b.schema.Attributes, s)
	}
	if a := b.body.Attributes[name]; a != nil {
		return a.AsHCLAttribute()
	}
	return nil
}

// blocks registers a kind of nested block as allowed, and returns the occurrences, which the caller must close.
// For a kind with a label, label says what the label means, such as "id".
func (b *block) blocks(kind string, label ...string) (found []*block) {
	b.schema.Blocks = append(b.schema.Blocks, hcl.BlockHeaderSchema{Type: kind, LabelNames: label})
	for _, raw := range b.body.Blocks {
		if raw.Type != kind || len(raw.Labels) != len(label) {
			// A block with the wrong number of labels is reported later, by block.close.
			continue
		}
		nested := &block{decoder: b.decoder, path: b.qualify(kind), body: raw.Body, at: raw.DefRange()}
		if len(label) > 0 {
			nested.label = raw.Labels[0]
			nested.labelAt = raw.LabelRanges[0]
		}
		found = append(found, nested)
	}
	b.opened[b.qualify(kind)] = found
	return found
}

// single decodes a kind of block that may occur once, and returns the occurrences.
// Duplicates are reported and decoded too, so that one run finds all mistakes in the file.
func (b *block) single(kind string, decode func(*block)) []*block {
	found := b.blocks(kind)
	for _, nested := range found {
		decode(nested)
		nested.close()
	}
	b.rejectDuplicates(found)
	return found
}

func (d *decoder) rejectDuplicates(blocks []*block) {
	for _, b := range blocks[min(1, len(blocks)):] {
		d.report(b.at, "Duplicate "+b.path+" block",
			fmt.Sprintf("Only one is allowed; the first is at line %d.", blocks[0].at.Start.Line))
	}
}

// close reports as unknown all attributes and nested blocks that the decoding code has not looked up.
func (b *block) close() {
	_, diags := b.body.Content(&b.schema)
	for _, diag := range diags {
		if diag.Summary == unknownAttribute || diag.Summary == unknownBlock {
			diag.Detail += " " + b.expected()
		}
	}
	b.add(diags)
}

// expected lists the names of the attributes and nested blocks that are allowed in the block.
func (b *block) expected() string {
	var attributes, blocks, parts []string
	for _, s := range b.schema.Attributes {
		attributes = append(attributes, s.Name)
	}
	for _, s := range b.schema.Blocks {
		blocks = append(blocks, s.Type)
	}
	if len(attributes) > 0 {
		parts = append(parts, "the attributes "+strings.Join(attributes, ", "))
	}
	if len(blocks) > 0 {
		parts = append(parts, "the blocks "+strings.Join(blocks, ", "))
	}
	return "Expected " + strings.Join(parts, "; ") + "."
}
