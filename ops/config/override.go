package config

import (
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
)

// Flags are settings from the command line. An empty field means that the flag was not given.
type Flags struct {
	NodeID       string
	Zone         string
	DataDir      string
	Listen       string
	OpsListen    string
	RedisListen  string
	HTTPListen   string
	LogLevel     string
	LogFormat    string
	Insecure     bool
	AllowedHosts string // AllowedHosts is a comma-separated list.
	StorageNode  string // StorageNode is the label of the block storage_node whose node the process also runs.
	Memory       int64  // Memory is the budget of a process with StorageNode, in bytes.
}

// set sets dst to value, unless value is empty or invalid. setting names the flag or variable in errors.
func (d *decoder) set(dst *string, setting, value string, check func(string) error) {
	if value == "" {
		return
	}
	if err := check(value); err != nil {
		d.reportSetting(setting, "Invalid value", fmt.Sprintf("It is %q: %v.", value, err))
		return
	}
	*dst = value
}

func (d *decoder) flags(c *Config, f Flags) {
	d.set(&c.NodeID, "flag -node-id", f.NodeID, checkID)
	d.set(&c.Engine.Zone, "flag -zone", f.Zone, coord.CheckZone)
	d.set(&c.DataDir, "flag -data", f.DataDir, checkPath)
	d.set(&c.Server.Listen, "flag -listen", f.Listen, checkListen)
	d.set(&c.Metrics.Listen, "flag -ops-listen", f.OpsListen, checkListen)
	d.set(&c.Redis.Listen, "flag -redis-listen", f.RedisListen, checkListen)
	d.set(&c.HTTP.Listen, "flag -http-listen", f.HTTPListen, checkListen)
	d.set(&c.Logging.Level, "flag -log-level", f.LogLevel, checkLogLevel)
	d.set(&c.Logging.Format, "flag -log-format", f.LogFormat, checkLogFormat)
	c.Insecure = c.Insecure || f.Insecure
	if hosts, err := ParseAllowedHosts(f.AllowedHosts); err != nil {
		d.reportSetting("flag -allowed-hosts", "Invalid value", err.Error()+".")
	} else if hosts != nil {
		c.AllowedHosts = hosts
	}
}

// environment applies the variables that override the file. An empty variable counts as unset.
// A variable for a store that is not in use causes a warning.
func (d *decoder) environment(c *Config, address *postgresAddress, lookup func(string) (string, bool)) {
	get := func(name string) string {
		value, _ := lookup(name)
		return value
	}
	text := func(dst *string, name string, check func(string) error) {
		d.set(dst, "environment "+name, get(name), check)
	}
	unused := func(why string, names ...string) {
		for _, name := range names {
			if get(name) != "" {
				c.Warnings = append(c.Warnings, fmt.Sprintf("%s is set but has no effect: %s", name, why))
			}
		}
	}

	text(&c.NodeID, "COORDINATOR_NODE_ID", checkID)
	text(&c.Engine.Zone, "COORDINATOR_ZONE", coord.CheckZone)
	text(&c.Logging.Level, "LOG_LEVEL", checkLogLevel)
	d.tracingEnvironment(c, get)
	if c.Metadata.Postgres != nil {
		text(&address.host, "DATABASE_HOST", checkHost)
		port := strconv.Itoa(address.port)
		text(&port, "DATABASE_PORT", checkPort)
		address.port, _ = strconv.Atoi(port)
		text(&address.database, "DATABASE_NAME", checkID)
		text(&address.user, "DATABASE_USER", checkID)
		if c.Metadata.Postgres.Pool.PasswordFile != "" {
			unused("metadata has a password_file", "DATABASE_PASSWORD")
		} else if password := get("DATABASE_PASSWORD"); password != "" {
			address.password = secret.New(password)
		}
	} else {
		unused("metadata is not in postgres",
			"DATABASE_HOST", "DATABASE_PORT", "DATABASE_NAME", "DATABASE_USER", "DATABASE_PASSWORD")
	}
	if r := c.Idempotency.Redis; r != nil {
		if len(r.Addresses) > 1 {
			unused("idempotency.addresses names several servers", "REDIS_HOST", "REDIS_PORT")
		} else if host, portText, err := net.SplitHostPort(r.Addresses[0]); err == nil {
			text(&host, "REDIS_HOST", checkHost)
			text(&portText, "REDIS_PORT", checkPort)
			r.Addresses = []string{net.JoinHostPort(host, portText)}
		}
		if r.PasswordFile != "" {
			unused("idempotency has a password_file", "REDIS_PASSWORD")
		} else if password := get("REDIS_PASSWORD"); password != "" {
			r.Password = secret.New(password)
		}
	} else {
		unused("idempotency is not in redis", "REDIS_HOST", "REDIS_PORT", "REDIS_PASSWORD")
	}
}

func checkPort(s string) error {
	if n, err := strconv.Atoi(s); err != nil || n < 1 || n > 65535 {
		return errors.New("want a port between 1 and 65535")
	}
	return nil
}
