package scaffold

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pairdb/coordinator/ops/deploy/systemd"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/rpc/auth"
)

// These are the entries that Write creates in Cluster.Dir.
const (
	authorityDir    = "authority"
	hostsDir        = "hosts"
	caFile          = "ca.pem"
	tokenFile       = "admin.token"
	monitorFile     = "monitor.token"
	environmentFile = "pairdb.env"
)

// lastNodeFile is in authorityDir, and has the last id that a storage node was given. Release 0.3.0 wrote none.
const lastNodeFile = "last-node"

const tokenTTL = 30 * 24 * time.Hour

// Write creates the files of a cluster that has passed Check, and fails if any of them exists.
// Only the owner may read the secrets.
func (c Cluster) Write() error {
	entries := []string{authorityDir, hostsDir, caFile, tokenFile, monitorFile, environmentFile}
	for _, name := range entries {
		if _, err := os.Lstat(c.path(name)); err == nil {
			return fmt.Errorf("%s already exists, and init overwrites nothing; a new cluster needs an empty directory "+
				`and an empty database, "init -add" adds hosts, and "coordinator certs" renews a certificate`,
				c.path(name))
		}
	}
	// Only one of several concurrent calls creates this directory, so no call removes the files of another.
	if err := os.Mkdir(c.path(authorityDir), 0o700); err != nil {
		return err
	}
	err := c.writeAll()
	if err != nil {
		for _, name := range entries {
			err = errors.Join(err, os.RemoveAll(c.path(name)))
		}
	}
	return err
}

func (c Cluster) path(name string) string { return filepath.Join(c.Dir, name) }

func (c Cluster) writeAll() error {
	authority, err := certs.OpenAuthority(c.path(authorityDir), c.path(hostsDir))
	if err != nil {
		return err
	}
	for i, host := range c.Hosts {
		folder, err := authority.Issue(c.path(hostsDir), []string{host}, certs.HostRole, certs.Year)
		if err != nil {
			return err
		}
		unit := fill(systemd.CombinedUnit, "${STORAGE_NODE}", nodeID(i))
		err = errors.Join(
			certs.Create(folder.Dir, configurationFile, c.configuration(host), certs.PublicFile),
			certs.Create(folder.Dir, unitFile, unit, certs.PublicFile),
			certs.Create(folder.Dir, "postgres.password", c.Password+"\n", certs.SecretFile),
		)
		if err != nil {
			return err
		}
	}
	token, _, err := certs.Sign(c.path(authorityDir), certs.Token{
		KeyID: certs.TokenKeyID, Subject: "admin", TTL: tokenTTL,
		Tenants: []string{"*"}, Roles: []string{auth.AdminRole},
	})
	if err != nil {
		return err
	}
	monitor, _, err := certs.Sign(c.path(authorityDir), certs.Token{
		KeyID: certs.TokenKeyID, Subject: "monitor", TTL: certs.Year, Roles: []string{auth.MonitorRole},
	})
	if err != nil {
		return err
	}
	// Clients get a copy of the authority's certificate, so that the directory with its keys can be locked away.
	ca, err := os.ReadFile(filepath.Join(c.path(authorityDir), caFile))
	if err != nil {
		return err
	}
	return errors.Join(
		recordLastNode(c.Dir, len(c.Hosts)),
		certs.Create(c.Dir, caFile, string(ca), certs.PublicFile),
		certs.Create(c.Dir, tokenFile, token+"\n", certs.SecretFile),
		certs.Create(c.Dir, monitorFile, monitor+"\n", certs.SecretFile),
		certs.Create(c.Dir, environmentFile, c.environment(token), certs.SecretFile),
	)
}
