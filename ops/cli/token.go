package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/rpc/auth"
)

func (in *invocation) tokenCommand() *cli.Command {
	var dir, tenant, role, id string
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
			&cli.StringFlag{Name: "role", Destination: &role, Usage: "`ROLE` admin allows managing tenants and storage nodes"},
			&cli.StringFlag{Name: "key-id", Destination: &id, Value: certs.DevTokenKeyID, Usage: "`NAME` of the key in the configuration, if there are several"},
			&cli.DurationFlag{Name: "ttl", Destination: &ttl, Value: 24 * time.Hour, Usage: "`TIME` for which the token is valid"},
		},
		Action: in.does(func(_ context.Context, in *invocation) error {
			switch {
			case dir == "":
				return wrongUsage("token needs -dev DIR")
			case tenant == "" && role == "":
				return wrongUsage("token needs -tenant ID, -role admin, or both")
			case role != "" && role != auth.AdminRole:
				return wrongUsage("-role %q is unknown; use %s", role, auth.AdminRole)
			case ttl <= 0:
				return wrongUsage("-ttl must be positive")
			}
			t := certs.DevToken{KeyID: id, TTL: ttl}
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
