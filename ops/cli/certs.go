package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/rpc/auth"
)

// credentialCommands are the commands "certs" and "token".
type credentialCommands struct {
	out *terminal

	dir, hosts   string
	tenant, role string
	token        certs.DevToken
}

func (g *credentialCommands) certsCommand() *cli.Command {
	return &cli.Command{
		Name: "certs", Usage: "Create certificates for trying out TLS",
		Description: `Creates a certificate authority and certificates for a coordinator, its storage
nodes and a client. They are valid for a year, on this machine and on -hosts.
The authority's private key is not kept. Existing files are not overwritten.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dev", Destination: &g.dir, Usage: "create the files in `DIR`"},
			&cli.StringFlag{Name: "hosts", Destination: &g.hosts, Usage: "comma-separated `HOSTS` (names or addresses) of the servers, in addition to localhost"},
		},
		Action: g.makeCerts,
	}
}

func (g *credentialCommands) makeCerts(_ context.Context, _ *cli.Command) error {
	if g.dir == "" {
		return wrongUsage("certs needs -dev DIR")
	}
	var more []string
	if g.hosts != "" {
		more = strings.Split(g.hosts, ",")
	}
	d, err := certs.WriteDev(g.dir, more)
	if errors.Is(err, certs.ErrExist) {
		_, err = fmt.Fprintln(g.out.stdout, err)
		return err
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(g.out.stdout, `created certificates in %[1]s

in the configuration:
  server {
    tls {
      cert_file = %[3]q
      key_file  = %[4]q
      # client_ca_file = %[2]q # clients need a certificate, too
    }
  }
  storage {
    tls {
      ca_file   = %[2]q
      cert_file = %[5]q
      key_file  = %[6]q
    }
  }

an administrator's token, and the block auth for the configuration:
  coordinator token -dev %[1]s -role admin -tenant '*' > admin.token

a storage node:
  coordinator token -dev %[1]s -role storage > storage.token
  coordinator storage ... -tls-cert %[7]s -tls-key %[8]s -tls-client-ca %[2]s \
    -join HOST:PORT -ca %[2]s -token-file storage.token

a client:
  coordinator status -ca %[2]s -token-file admin.token
`, g.dir, d.CA, d.ServerCert, d.ServerKey, d.CoordinatorCert, d.CoordinatorKey, d.StorageCert, d.StorageKey)
	return err
}

func (g *credentialCommands) tokenCommand() *cli.Command {
	return &cli.Command{
		Name: "token", Usage: "Create a token for trying out authentication",
		Description: `Signs a token with the private key in -dev DIR, next to the certificates, and
prints it. The key is created if there is none. The settings with which
coordinators accept the token are printed to standard error:

  coordinator token -dev certs -role admin -tenant '*' > admin.token`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dev", Destination: &g.dir, Usage: "use the key in `DIR`"},
			&cli.StringFlag{Name: "tenant", Destination: &g.tenant, Usage: "allow reading and writing the keys of tenant `ID`; * allows all tenants"},
			&cli.StringFlag{Name: "role", Destination: &g.role, Usage: "`ROLE` admin allows managing tenants and storage nodes; storage allows only -join"},
			&cli.StringFlag{Name: "node", Destination: &g.token.Node, Usage: "with -role storage: only the storage node `ID` may join", Validator: func(id string) error {
				if id == "" {
					return errors.New("want the id of a storage node")
				}
				return nil
			}},
			&cli.StringFlag{Name: "key-id", Destination: &g.token.KeyID, Value: certs.DevTokenKeyID, Usage: "`NAME` of the key in the configuration, if there are several"},
			&cli.DurationFlag{Name: "ttl", Destination: &g.token.TTL, Value: 24 * time.Hour, Usage: "`TIME` for which the token is valid"},
		},
		Action: func(_ context.Context, _ *cli.Command) error {
			switch {
			case g.dir == "":
				return wrongUsage("token needs -dev DIR")
			case g.tenant == "" && g.role == "":
				return wrongUsage("token needs -tenant ID, -role ROLE, or both")
			case g.role != "" && g.role != auth.AdminRole && g.role != auth.StorageRole:
				return wrongUsage("-role %q is unknown; use %s or %s", g.role, auth.AdminRole, auth.StorageRole)
			case g.token.Node != "" && g.role != auth.StorageRole:
				return wrongUsage("-node needs -role %s", auth.StorageRole)
			case g.token.TTL <= 0:
				return wrongUsage("-ttl must be positive")
			}
			if g.tenant != "" {
				g.token.Tenants = []string{g.tenant}
			}
			if g.role != "" {
				g.token.Roles = []string{g.role}
			}
			return g.printToken()
		},
	}
}

func (g *credentialCommands) printToken() error {
	token, key, err := certs.SignDev(g.dir, g.token)
	if err != nil {
		return err
	}
	fmt.Fprintf(g.out.stderr, `in the configuration:
  auth {
    jwt {
      key %q {
        algorithm = %q
        file      = %q
      }
    }
  }
`, g.token.KeyID, certs.DevTokenAlgorithm, key)
	_, err = fmt.Fprintln(g.out.stdout, token)
	return err
}
