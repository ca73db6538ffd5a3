package redis

import (
	"context"
	"errors"
	"fmt"

	driver "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/pairdb/coordinator/backends/secret"
)

// client is what a Store uses of the driver. It names none of the driver's types, because every package that can
// reach the driver's client compiles hundreds of its methods again.
type client interface {
	// pipeline sends commands in one round trip, and returns a response for each.
	pipeline(ctx context.Context, commands [][]any) []response
	// ping fails unless every primary responds.
	ping(ctx context.Context) error
	// inspect reports the settings of each primary. In a cluster, the calls of report are concurrent.
	inspect(ctx context.Context, report func(settings)) error
	Close() error
}

// response is the result of one command.
type response interface {
	Result() (any, error)
	Int() (int, error)
}

// settings is what a server says about itself. What the server refuses to tell, as hosted ones do, is missing.
type settings struct {
	address string            // address is empty, except in a cluster.
	info    map[string]string // info has the fields of INFO.
	config  map[string]string // config has the settings of the append-only file.
}

// settingsOf asks a server for its settings.
func settingsOf(ctx context.Context, server driver.Cmdable) (settings, error) {
	info, err := server.Info(ctx).Result()
	if err != nil && !isWithheld(err) {
		return settings{}, fmt.Errorf("ask for INFO: %w", err)
	}
	config, err := server.ConfigGet(ctx, "*append*").Result()
	if err != nil && !isWithheld(err) {
		return settings{}, fmt.Errorf("ask for CONFIG GET: %w", err)
	}
	return settings{info: parseInfo(info), config: config}, nil
}

// isWithheld reports whether a server has refused a command for good, and not because of its state or a login.
func isWithheld(err error) bool {
	return errors.As(err, new(driver.Error)) && !retryable(err) && !driver.IsAuthError(err)
}

// driverClient implements client.
type driverClient struct{ driver driver.UniversalClient }

// newClient returns a client that does not retry, apart from following one redirection
// in a cluster, and dialing a few times. After as many failed dials as PoolSize, the
// client only dials once a second.
func newClient(o *Options) client {
	shared := sharedOptions(o)
	if !o.MayLoseRecords {
		// A restart or a failover can bring other settings, which must be known before the first call.
		shared.OnConnect = func(ctx context.Context, conn *driver.Conn) error {
			server, err := settingsOf(ctx, conn)
			if err != nil {
				return err
			}
			return o.admit(server)
		}
	}
	return connect(o, shared)
}

// newRetryingClient returns a client that accepts any server, and repeats a pipeline up to Options.MaxRetries times.
func newRetryingClient(o *Options) client {
	shared := sharedOptions(o)
	if o.cluster() {
		shared.MaxRedirects += o.MaxRetries // The driver counts the retries in a cluster among them.
	} else if o.MaxRetries > 0 {
		shared.MaxRetries = o.MaxRetries
	}
	return connect(o, shared)
}

func sharedOptions(o *Options) *driver.UniversalOptions {
	shared := &driver.UniversalOptions{
		Addrs: o.Addresses, MasterName: o.MasterName,
		Username: o.Username, Password: o.Password.Reveal(), SentinelPassword: o.SentinelPassword.Reveal(),
		DB: o.DB, Dialer: o.Dial,
		DialTimeout: o.Timeout, ReadTimeout: o.Timeout, WriteTimeout: o.Timeout,
		ContextTimeoutEnabled: true,
		PoolTimeout:           o.Timeout,
		PoolSize:              o.PoolSize, MinIdleConns: o.MinIdleConns, PipelinePoolSize: -1,
		DialerRetries: 5, DialerRetryTimeout: dialPause, MaxRetries: -1, MaxRedirects: 1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	if o.PasswordFile != "" {
		shared.CredentialsProviderContext = func(context.Context) (string, string, error) {
			password, err := secret.ReadFile(o.PasswordFile)
			return o.Username, password.Reveal(), err
		}
	}
	return shared
}

func connect(o *Options, shared *driver.UniversalOptions) client {
	switch {
	case o.cluster():
		options := shared.Cluster()
		options.MinRetryBackoff = -1
		options.MaxRetryBackoff = -1
		return driverClient{driver.NewClusterClient(options)}
	case o.MasterName != "":
		return driverClient{driver.NewFailoverClient(shared.Failover())}
	}
	return driverClient{driver.NewClient(shared.Simple())}
}

func (c driverClient) pipeline(ctx context.Context, commands [][]any) []response {
	pipe := c.driver.Pipeline()
	responses := make([]response, len(commands))
	for i, command := range commands {
		responses[i] = pipe.Do(ctx, command...)
	}
	_, _ = pipe.Exec(ctx) // Each command reports a separate error.
	return responses
}

func (c driverClient) ping(ctx context.Context) error {
	return c.eachPrimary(ctx, func(ctx context.Context, server driver.Cmdable, _ string) error {
		return server.Ping(ctx).Err()
	})
}

func (c driverClient) inspect(ctx context.Context, report func(settings)) error {
	return c.eachPrimary(ctx, func(ctx context.Context, server driver.Cmdable, address string) error {
		found, err := settingsOf(ctx, server)
		if err != nil {
			return err
		}
		found.address = address
		report(found)
		return nil
	})
}

// eachPrimary calls ask for each primary. In a cluster, the calls are concurrent and get the primary's address.
func (c driverClient) eachPrimary(
	ctx context.Context, ask func(ctx context.Context, server driver.Cmdable, address string) error,
) error {
	if cluster, ok := c.driver.(*driver.ClusterClient); ok {
		return cluster.ForEachMaster(ctx, func(ctx context.Context, server *driver.Client) error {
			return ask(ctx, server, server.Options().Addr)
		})
	}
	return ask(ctx, c.driver, "")
}

func (c driverClient) Close() error { return c.driver.Close() }
