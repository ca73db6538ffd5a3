package http

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"github.com/pairdb/coordinator/rpc/entry/check"
)

// bodyOptions keep the library's refusal of invalid Unicode and of repeated fields, which would both lose input.
var bodyOptions = json.JoinOptions(
	// Huma accepts a known name in any case. If the decoder did not, it would drop that field silently.
	json.MatchCaseInsensitiveNames(true),
	jsonv1.MatchCaseSensitiveDelimiter(true),
	// Some programs, such as base64, break long lines.
	jsonv1.ParseBytesWithLooseRFC4648(true),
	// An array limits how many elements of a list take memory.
	jsonv1.UnmarshalArrayFromAnyLength(true),
)

// unmarshal decodes a body for huma, which rejects unknown fields by itself.
func unmarshal(data []byte, v any) error {
	if err := json.Unmarshal(data, v, bodyOptions); err != nil {
		return fmt.Errorf("%.200w", err)
	}
	if _, open := v.(*storeInputBody); open {
		return checkExtraFields(data)
	}
	return nil
}

// rawPart is a part of a body that has a decoder of its own. Only that one refuses repeated fields in it, so that they
// fail one gathered call, and not all of its request. Likewise, that decoder decides about half a surrogate pair, which
// a patch may write back into its document.
type rawPart []byte

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (p *rawPart) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	err := json.UnmarshalDecode(in, (*jsontext.Value)(p),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if err == nil && !utf8.Valid(*p) {
		return errors.New("invalid UTF-8")
	}
	return err
}

// Schema implements huma.SchemaProvider: the part is any JSON value.
func (rawPart) Schema(huma.Registry) *huma.Schema { return new(huma.Schema) }

// decodeStrictly decodes a raw body, and also refuses unknown fields.
func decodeStrictly(raw []byte, body any) error {
	if err := json.Unmarshal(raw, body, bodyOptions, json.RejectUnknownMembers(true)); err != nil {
		return check.Invalid("the body is not what /openapi.json describes: %.200s", err)
	}
	return nil
}
