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

func (in *invocation) certsCommand() *cli.Command {
	var dir, hosts string
	return &cli.Command{
		Name: "certs", Usage: "Create certificates for trying out TLS",
		Description: `Creates a certificate authority and certificates for a coordinator, its storage
nodes and a client. They are valid for a year, on this machine and on -hosts.
The authority's private key is not kept. Existing files are not overwritten.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dev", Destination: &dir, Usage: "create the files in `DIR`"},
			&cli.StringFlag{Name: "hosts", Destination: &hosts, Usage: "comma-separated `HOSTS` (names or addresses) of the servers, in addition to localhost"},
		},
		Action: in.does(func(_ context.Context, in *invocation) error { return makeCerts(in, dir, hosts) }),
	}
}

func makeCerts(in *invocation, dir, hosts string) error {
	if dir == "" {
		return wrongUsage("certs needs -dev DIR")
	}
	var more []string
	if hosts != "" {
		more = strings.Split(hosts, ",")
	}
	d, err := certs.WriteDev(dir, more)
	if errors.Is(err, certs.ErrExist) {
		_, err = fmt.Fprintln(in.Stdout, err)
		return err
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(in.Stdout, `created certificates in %[1]s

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
`, dir, d.CA, d.ServerCert, d.ServerKey, d.CoordinatorCert, d.CoordinatorKey, d.StorageCert, d.StorageKey)
	return err
}

func (in *invocation) tokenCommand() *cli.Command {
	var dir, tenant, role, id, node string
	var ttl time.Duration
	return &cli.Command{
		Name: "token", Usage: "Create a token for trying out authentication",
		Description: `Signs a token with the private key in -dev DIR, next to the certificates, and
prints it. The key is created if there is none. The settings with which
coordinators accept the token are printed to standard error:

  coordinator token -dev certs -role admin -tenant '*' > admin.token`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dev", Destination: &dir, Usage: "use the key in `DIR`"},
			&cli.StringFlag{Name: "tenant", Destination: &tenant, Usage: "allow reading and writing the keys of tenant `ID`; * allows all tenants"},
			&cli.StringFlag{Name: "role", Destination: &role, Usage: "`ROLE` admin allows managing tenants and storage nodes; storage allows only -join"},
			&cli.StringFlag{Name: "node", Destination: &node, Usage: "with -role storage: only the storage node `ID` may join", Validator: func(id string) error {
				if id == "" {
					return errors.New("want the id of a storage node")
				}
				return nil
			}},
			&cli.StringFlag{Name: "key-id", Destination: &id, Value: certs.DevTokenKeyID, Usage: "`NAME` of the key in the configuration, if there are several"},
			&cli.DurationFlag{Name: "ttl", Destination: &ttl, Value: 24 * time.Hour, Usage: "`TIME` for which the token is valid"},
		},
		Action: in.does(func(_ context.Context, in *invocation) error {
			switch {
			case dir == "":
				return wrongUsage("token needs -dev DIR")
			case tenant == "" && role == "":
				return wrongUsage("token needs -tenant ID, -role ROLE, or both")
			case role != "" && role != auth.AdminRole && role != auth.StorageRole:
				return wrongUsage("-role %q is unknown; use %s or %s", role, auth.AdminRole, auth.StorageRole)
			case node != "" && role != auth.StorageRole:
				return wrongUsage("-node needs -role %s", auth.StorageRole)
			case ttl <= 0:
				return wrongUsage("-ttl must be positive")
			}
			t := certs.DevToken{KeyID: id, Node: node, TTL: ttl}
			if tenant != "" {
				t.Tenants = []string{tenant}
			}
			if role != "" {
				t.Roles = []string{role}
			}
			return printToken(in, dir, t)
		}),
	}
}

func printToken(in *invocation, dir string, t certs.DevToken) error {
	token, key, err := certs.SignDev(dir, t)
	if err != nil {
		return err
	}
	fmt.Fprintf(in.Stderr, `in the configuration:
  auth {
    jwt {
      key %q {
        algorithm = %q
        file      = %q
      }
    }
  }
`, t.KeyID, certs.DevTokenAlgorithm, key)
	_, err = fmt.Fprintln(in.Stdout, token)
	return err
}
