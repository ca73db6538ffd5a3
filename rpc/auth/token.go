package auth

import (
	"errors"
	"slices"
	"strings"

	"github.com/golang-jwt/jwt/v5"
)

// init teaches the parser the newer name of EdDSA. The library's global registry is the only way to do that.
func init() {
	jwt.RegisterSigningMethod(ed25519Name, func() jwt.SigningMethod { return jwt.SigningMethodEdDSA })
}

// unverifiedToken is a decoded token. Until a key confirms it, its content may only select the keys to try.
type unverifiedToken struct {
	issuer    string
	keyID     string
	claims    jwt.MapClaims
	method    jwt.SigningMethod
	signed    string // signed is the text that the signature covers.
	signature []byte
}

func parse(text string) (*unverifiedToken, error) {
	claims := jwt.MapClaims{}
	t, _, err := jwt.NewParser(jwt.WithStrictDecoding()).ParseUnverified(text, claims)
	if err != nil {
		return nil, plain(err)
	}
	if !slices.Contains(Algorithms(), t.Method.Alg()) {
		return nil, ErrSignature
	}

	// A verifier must reject tokens with unknown critical extensions, and this package knows no extension.
	if _, critical := t.Header["crit"]; critical {
		return nil, ErrMalformed
	}
	id, isText := t.Header["kid"].(string)
	if _, there := t.Header["kid"]; there && !isText {
		return nil, ErrMalformed
	}

	issuer, _ := claims["iss"].(string) // A claim of another type names no issuer.
	return &unverifiedToken{
		issuer: issuer, keyID: id, claims: claims,
		method: t.Method, signed: text[:strings.LastIndexByte(text, '.')], signature: t.Signature,
	}, nil
}

// signedBy reports whether a key confirms the signature, with an algorithm that the key permits.
func (t *unverifiedToken) signedBy(k verificationKey) bool {
	return slices.Contains(k.algorithms, t.method.Alg()) && t.method.Verify(t.signed, t.signature, k.key) == nil
}

// plain converts an error of the JWT library to one of this package's errors, which quote nothing from the token.
func plain(err error) error {
	for _, kind := range []struct{ theirs, ours error }{
		{jwt.ErrTokenMalformed, ErrMalformed},
		{jwt.ErrTokenUnverifiable, ErrSignature},
		{jwt.ErrTokenExpired, ErrExpired},
		{jwt.ErrTokenNotValidYet, ErrNotYetValid},
		{jwt.ErrTokenInvalidIssuer, ErrIssuer},
		{jwt.ErrTokenInvalidAudience, ErrAudience},
	} {
		if errors.Is(err, kind.theirs) {
			return kind.ours
		}
	}
	return ErrClaims
}
