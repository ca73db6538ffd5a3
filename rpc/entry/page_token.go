package entry

import "github.com/pairdb/coordinator/rpc/entry/pagetoken"

// SealPageToken returns the form in which a client gets a tenant's page token.
func (g *Gate) SealPageToken(tenant, token string) string { return g.pageSecret().Seal(tenant, token) }

// OpenPageToken is the inverse of SealPageToken.
func (g *Gate) OpenPageToken(tenant, sealed string) (string, error) {
	return g.pageSecret().Open(tenant, sealed)
}

func (g *Gate) pageSecret() pagetoken.Secret {
	secret := g.engine().PageSecret
	if secret == nil {
		return ""
	}
	return pagetoken.Secret(secret())
}
