package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) tenantCommands() *cli.Command {
	return &cli.Command{Name: "tenant", Usage: "Create, show, change and delete tenants", Commands: []*cli.Command{
		in.createTenantCommand(),
		{Name: "get", ArgsUsage: "ID", Usage: "Show a tenant", Flags: in.flags(""), Action: in.does(getTenant)},
		{Name: "list", Usage: "List all tenants", Flags: in.flags(""), Action: in.does(listTenants)},
		{Name: "set-rf", ArgsUsage: "ID N", Usage: "Store each of a tenant's keys on N storage nodes", Flags: in.flags(""), Action: in.does(setReplicationFactor)},
		in.limitsCommand(), in.setLimitsCommand(),
		in.deleteTenantCommand(),
	}}
}

func (in *invocation) createTenantCommand() *cli.Command {
	req := new(pb.CreateTenantRequest)
	return &cli.Command{
		Name: "create", ArgsUsage: "ID", Usage: "Create a tenant",
		Flags: in.flags("", &cli.Int32Flag{Name: "rf", Destination: &req.ReplicationFactor, DefaultText: "3", Usage: "replication `FACTOR`: number of storage nodes that store each key",
			Validator: func(n int32) error {
				if n < 1 {
					return errors.New("a key needs at least 1 replica")
				}
				return nil
			}}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			req.TenantId = in.args[0]
			a, err := call(ctx, in, pb.CoordinatorServiceClient.CreateTenant, req)
			if err != nil {
				return err
			}
			return in.output(a, printf("created tenant %s, replication factor %d\n", a.GetTenantId(), a.GetReplicationFactor()))
		}),
	}
}

func getTenant(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.GetTenant, &pb.GetTenantRequest{TenantId: in.args[0]})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error { return table(w, tenantRows([]*pb.GetTenantResponse{a})) })
}

func tenantRows(tenants []*pb.GetTenantResponse) [][]string {
	rows := [][]string{{"TENANT", "REPLICAS", "CREATED", "UPDATED"}}
	for _, t := range tenants {
		rows = append(rows, []string{t.GetTenantId(), strconv.Itoa(int(t.GetReplicationFactor())),
			human.Time(t.GetCreatedAt()), human.Time(t.GetUpdatedAt())})
	}
	return rows
}

func listTenants(ctx context.Context, in *invocation) error {
	conn, err := in.endpoint().Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	all := &pb.ListTenantsResponse{}
	for token := ""; ; {
		page, err := conn.TenantPage(ctx, token)
		if err != nil {
			return err
		}
		all.Tenants = append(all.Tenants, page.GetTenants()...)
		if token = page.GetNextPageToken(); token == "" {
			break
		}
	}
	return in.output(all, func(w io.Writer) error { return table(w, tenantRows(all.GetTenants())) })
}

func setReplicationFactor(ctx context.Context, in *invocation) error {
	n, err := strconv.ParseInt(in.args[1], 10, 32)
	if err != nil {
		return wrongUsage("N must be an integer, not %q", in.args[1])
	}
	a, err := call(ctx, in, pb.CoordinatorServiceClient.UpdateReplicationFactor,
		&pb.UpdateReplicationFactorRequest{TenantId: in.args[0], NewReplicationFactor: int32(n)})
	if err != nil {
		return err
	}
	return in.output(a, printf("tenant %s: replication factor %d, was %d%s\n",
		a.GetTenantId(), a.GetNewReplicationFactor(), a.GetOldReplicationFactor(), migrationNote(a.GetMigrationId())))
}

func (in *invocation) deleteTenantCommand() *cli.Command {
	var yes bool
	return &cli.Command{
		Name: "delete", ArgsUsage: "ID", Usage: "Delete a tenant and its data", Flags: in.flags("", yesFlag(&yes)),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if err := in.confirmOnTerminal(yes, "Delete tenant "+in.args[0]+" and all its data?"); err != nil {
				return err
			}
			return deleteTenant(ctx, in)
		}),
	}
}

func deleteTenant(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.DeleteTenant, &pb.DeleteTenantRequest{TenantId: in.args[0]})
	if err != nil {
		return err
	}
	return in.output(a, printf("deleted tenant %s\n", in.args[0]))
}

func migrationNote(id string) string {
	if id == "" {
		return ""
	}
	return "; migration " + id
}

func (in *invocation) limitsCommand() *cli.Command {
	return &cli.Command{Name: "limits", ArgsUsage: "ID", Usage: "Show the limits of a tenant", Flags: in.flags(""), Action: in.does(getLimits)}
}

func getLimits(ctx context.Context, in *invocation) error {
	a, err := call(ctx, in, pb.CoordinatorServiceClient.GetTenantLimits, &pb.GetTenantLimitsRequest{TenantId: in.args[0]})
	if err != nil {
		return err
	}
	return in.output(a, func(w io.Writer) error {
		if err := table(w, limitRows(a.GetTenantId(), a.GetSet(), a.GetInForce())); err != nil || a.StoredBytes == nil {
			return err
		}
		_, err := fmt.Fprintf(w, "\n%s stores %d bytes (%s)\n", a.GetTenantId(), a.GetStoredBytes(), human.Size(a.GetStoredBytes()))
		return err
	})
}

func (in *invocation) setLimitsCommand() *cli.Command {
	var operations, bytes, concurrency, stored string
	return &cli.Command{
		Name: "set-limits", ArgsUsage: "ID", Usage: "Change the limits of a tenant",
		Description: `A limit is a number, none (no limit) or default (the value of the coordinators'
configuration). Limits that are not given stay as they are. -stored-bytes
applies to the whole cluster, the others to each coordinator separately. All
coordinators apply a change within a second.`,
		Flags: in.flags("",
			&cli.StringFlag{Name: "operations", Destination: &operations, Usage: "`LIMIT` of operations per second"},
			&cli.StringFlag{Name: "bytes", Destination: &bytes, Usage: "`LIMIT` of value bytes written and read per second"},
			&cli.StringFlag{Name: "concurrency", Destination: &concurrency, Usage: "`LIMIT` of operations in flight"},
			&cli.StringFlag{Name: "stored-bytes", Destination: &stored, Usage: "`LIMIT` of the bytes of all keys and values; beyond it, writes are rejected"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			req := &pb.SetTenantLimitsRequest{TenantId: in.args[0]}
			for _, f := range []struct {
				name, given string
				dst         **int64
			}{
				{"-operations", operations, &req.OperationsPerSecond},
				{"-bytes", bytes, &req.BytesPerSecond},
				{"-concurrency", concurrency, &req.Concurrency},
				{"-stored-bytes", stored, &req.StoredBytes},
			} {
				if f.given == "" {
					continue
				}
				n, err := parseLimit(f.name, f.given)
				if err != nil {
					return err
				}
				*f.dst = &n
			}
			if req.OperationsPerSecond == nil && req.BytesPerSecond == nil && req.Concurrency == nil && req.StoredBytes == nil {
				return wrongUsage("tenant set-limits needs -operations, -bytes, -concurrency or -stored-bytes")
			}
			a, err := call(ctx, in, pb.CoordinatorServiceClient.SetTenantLimits, req)
			if err != nil {
				return err
			}
			return in.output(a, func(w io.Writer) error { return table(w, limitRows(a.GetTenantId(), a.GetSet(), a.GetInForce())) })
		}),
	}
}

// Limits that are words.
const (
	noLimit      = -1
	defaultLimit = 0
)

func parseLimit(name, s string) (int64, error) {
	switch s {
	case "none":
		return noLimit, nil
	case "default":
		return defaultLimit, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 1 {
		return 0, wrongUsage("%s must be a positive number, none or default, not %q", name, s)
	}
	return n, nil
}

func limitRows(tenant string, set, inForce *pb.TenantLimits) [][]string {
	word := func(n int64) string {
		switch n {
		case noLimit:
			return "none"
		case defaultLimit:
			return "default"
		}
		return strconv.FormatInt(n, 10)
	}
	return [][]string{
		{"TENANT", "LIMIT", "SET", "IN FORCE"},
		{tenant, "operations per second", word(set.GetOperationsPerSecond()), word(inForce.GetOperationsPerSecond())},
		{tenant, "bytes per second", word(set.GetBytesPerSecond()), word(inForce.GetBytesPerSecond())},
		{tenant, "concurrency", word(set.GetConcurrency()), word(inForce.GetConcurrency())},
		{tenant, "stored bytes", word(set.GetStoredBytes()), word(inForce.GetStoredBytes())},
	}
}
