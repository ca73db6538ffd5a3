package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/certs"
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
  coordinator storage ... -tls-cert %[7]s -tls-key %[8]s -tls-client-ca %[2]s \
    -join HOST:PORT -ca %[2]s -token-file admin.token

a client:
  coordinator status -ca %[2]s -token-file admin.token
`, dir, d.CA, d.ServerCert, d.ServerKey, d.CoordinatorCert, d.CoordinatorKey, d.StorageCert, d.StorageKey)
	return err
}
