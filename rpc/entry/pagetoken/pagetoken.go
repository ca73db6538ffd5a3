// Package pagetoken encodes where a listing or an export continues. Clients cannot rely on the content of a token.
package pagetoken

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// A page token is the base64 text of a letter for its kind and what the comment
// below lists. Clients cannot rely on its content.
//
// Replicas order keys by token, and the keys of different tenants are mixed. A page
// of one tenant's keys may therefore end at another tenant's key. Its page token
// contains only the side of the tenant's keys on which that key is, and not the
// key: a token must not reveal other tenants' names.
const (
	tokenTenants   = 'T' // the id of the last tenant
	tokenKey       = 'K' // ring token and key: continue after this key
	tokenBeforeKey = 'B' // ring token: continue before the tenant's keys with this token
	tokenBehindKey = 'E' // ring token: continue after the tenant's keys with this token
	tokenExport    = 'V' // length of the tenant's keyspace, the keyspace, and one of the three above
)

const (
	ringTokenBytes   = 8
	maxKeyspaceBytes = coord.MaxTenantBytes + coord.MaxKeyspaceBytes
	maxPageToken     = 1 + binary.MaxVarintLen16 + maxKeyspaceBytes + 1 + ringTokenBytes + keyname.MaxBytes
)

func ForTenants(last string) string {
	return base64.RawURLEncoding.EncodeToString(append([]byte{tokenTenants}, last...))
}

func ParseTenants(token string) (after string, err error) {
	if token == "" {
		return "", nil
	}
	raw, err := decodePageToken(token)
	if err != nil || raw[0] != tokenTenants || check.Tenant(string(raw[1:])) != nil {
		return "", errPageToken
	}
	return string(raw[1:]), nil
}

// ForKeys returns an empty token at the end of a listing, where next is nil.
func ForKeys(tenant string, next *coord.Position) string {
	if next == nil {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(appendPosition(make([]byte, 0, 1+ringTokenBytes+len(next.Key)), tenant, next))
}

// appendPosition encodes where the keys of a tenant or a keyspace continue.
func appendPosition(raw []byte, tenant string, next *coord.Position) []byte {
	kind := byte(tokenKey)
	switch cmp.Compare(next.Keyspace, tenant) {
	case -1:
		kind = tokenBeforeKey
	case 1:
		kind = tokenBehindKey
	}
	raw = binary.BigEndian.AppendUint64(append(raw, kind), uint64(next.Token))
	if kind == tokenKey {
		raw = append(raw, next.Key...)
	}
	return raw
}

func ParseKeys(tenant, token string) (*coord.Position, error) {
	if token == "" {
		return nil, nil
	}
	raw, err := decodePageToken(token)
	if err != nil {
		return nil, err
	}
	return parsePosition(tenant, raw)
}

func parsePosition(tenant string, raw []byte) (*coord.Position, error) {
	if len(raw) < 1+ringTokenBytes {
		return nil, errPageToken
	}
	kind, key := raw[0], string(raw[1+ringTokenBytes:])
	position := &coord.Position{Token: ring.Token(binary.BigEndian.Uint64(raw[1:]))}
	switch {
	case kind == tokenKey && check.Text("key", key, 0, keyname.MaxBytes) == nil:
		position.Keyspace, position.Key = tenant, key
	case kind == tokenBeforeKey && key == "":
	case kind == tokenBehindKey && key == "":
		// A tenant's id contains no NUL, so this position is after all of the
		// tenant's keys, and before those of the next tenant.
		position.Keyspace = tenant + "\x00"
	default:
		return nil, errPageToken
	}
	return position, nil
}

// ForExport returns an empty token at the end of an export, where next is nil.
func ForExport(keyspace string, next *coord.Position) string {
	if next == nil {
		return ""
	}
	raw := binary.AppendUvarint([]byte{tokenExport}, uint64(len(keyspace)))
	return base64.RawURLEncoding.EncodeToString(appendPosition(append(raw, keyspace...), keyspace, next))
}

func ParseExport(token string) (keyspace string, after *coord.Position, err error) {
	if token == "" {
		return "", nil, nil
	}
	raw, err := decodePageToken(token)
	if err != nil || raw[0] != tokenExport {
		return "", nil, errPageToken
	}
	size, n := binary.Uvarint(raw[1:])
	if n <= 0 || size == 0 || size > uint64(min(maxKeyspaceBytes, len(raw)-1-n)) {
		return "", nil, errPageToken
	}
	rest := raw[1+n:]
	keyspace = string(rest[:size])
	after, err = parsePosition(keyspace, rest[size:])
	return keyspace, after, err
}

// decodePageToken returns at least one byte.
func decodePageToken(token string) ([]byte, error) {
	if len(token) > base64.RawURLEncoding.EncodedLen(maxPageToken) {
		return nil, errPageToken
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(strings.TrimRight(token, "="))
	if err != nil || len(raw) == 0 {
		return nil, errPageToken
	}
	return raw, nil
}

var errPageToken = fmt.Errorf("%w: invalid page_token, want next_page_token of the previous page",
	coord.ErrInvalidRequest)
