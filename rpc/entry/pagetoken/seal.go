package pagetoken

import (
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"

	"golang.org/x/crypto/chacha20poly1305"
)

const (
	// sealedBlock is the multiple to which a token is padded. Otherwise its length would be that of a hidden name.
	// Padding every token to the longest possible one would make it too long for a URL.
	sealedBlock = 256
	// lengthBytes is the size of the number before a padded token, which says where the padding begins.
	lengthBytes = 4
	// nonceBytes is so large that random nonces do not repeat, however many pages a cluster serves in its life.
	nonceBytes = chacha20poly1305.NonceSizeX
	// maxSealedToken is above the length of the longest token's sealed form.
	maxSealedToken = max(2*maxUniqueToken, MaxQueryBytes)
)

// Secret seals page tokens, which applications pass on to their users. A page can end at a name that it does not
// show, such as that of a deleted key, or the key and the ordered fields of a document that the conditions exclude.
type Secret string

// Seal encrypts a token of this package, so that only Open with the same tenant can read it. The empty token stays
// empty.
func (s Secret) Seal(tenant, token string) string {
	if token == "" {
		return token
	}
	raw, _ := base64.RawURLEncoding.DecodeString(token) // This package has encoded the token.
	blocks := (lengthBytes + len(raw) + sealedBlock - 1) / sealedBlock
	padded := make([]byte, blocks*sealedBlock)
	binary.BigEndian.PutUint32(padded, uint32(len(raw)))
	copy(padded[lengthBytes:], raw)

	nonce := make([]byte, nonceBytes)
	rand.Read(nonce)
	header := append([]byte{tokenSealed}, nonce...)
	// Without the tenant, a stranger could continue a listing of chosen keys from the token, and so find its position.
	return base64.RawURLEncoding.EncodeToString(s.cipher().Seal(header, nonce, padded, []byte(tenant)))
}

// Open is the inverse of Seal. It returns a token that is not sealed as it is, because a program may have stored one
// from before cluster version 8.
func (s Secret) Open(tenant, token string) (string, error) {
	if len(token) > maxSealedToken {
		return "", errPageToken
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(strings.TrimRight(token, "="))
	if err != nil || len(raw) <= 1+nonceBytes || raw[0] != tokenSealed {
		return token, nil // The parser of the token's kind judges it.
	}

	padded, err := s.cipher().Open(nil, raw[1:1+nonceBytes], raw[1+nonceBytes:], []byte(tenant))
	if err != nil {
		return "", errPageToken
	}
	length := binary.BigEndian.Uint32(padded)
	return base64.RawURLEncoding.EncodeToString(padded[lengthBytes:][:length]), nil
}

func (s Secret) cipher() cipher.AEAD {
	key := sha256.Sum256([]byte(s))
	aead, _ := chacha20poly1305.NewX(key[:]) // The key has the right size.
	return aead
}
