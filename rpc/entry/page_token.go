package entry

import (
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

// SealPageToken returns the form in which a client gets a tenant's page token.
func (g *Gate) SealPageToken(tenant, token string) string { return g.pageSecret().Seal(tenant, token) }

// OpenPageToken is the inverse of SealPageToken.
func (g *Gate) OpenPageToken(tenant, sealed string) (string, error) {
	token, err := g.pageSecret().Open(tenant, sealed)
	if errors.Is(err, pagetoken.ErrNoSecret) {
		// The upgrade has just been finished. The error is temporary, so that the client's loop goes on.
		return "", fmt.Errorf("%w: %w", errStarting, err)
	}
	return token, err
}

func (g *Gate) pageSecret() pagetoken.Secret {
	secret := g.engine().PageSecret
	if secret == nil {
		return ""
	}
	return pagetoken.Secret(secret())
}
