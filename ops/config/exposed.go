package config

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/hashicorp/hcl/v2"
)

// exposed reports each listener on a non-loopback address that lacks TLS or authentication. The listener for health
// and metrics is exempt: package process protects what that listener shows about tenants and keys.
func (d *decoder) exposed(c *Config, src Source) {
	if c.Insecure {
		c.Warnings = append(c.Warnings, "insecure = true: non-loopback addresses may lack TLS and tokens")
		return
	}
	for _, l := range []struct {
		name, listen, flag string
		tls                bool
	}{
		{"server", c.Server.Listen, src.Flags.Listen, c.Server.TLS != nil},
		{"redis", c.Redis.Listen, src.Flags.RedisListen, c.Redis.TLS != nil},
		{"http", c.HTTP.Listen, src.Flags.HTTPListen, c.HTTP.TLS != nil},
	} {
		var missing []string
		if !l.tls {
			missing = append(missing, l.name+" { tls { ... } }")
		}
		if c.Auth == nil {
			missing = append(missing, "auth { ... }")
		}
		if len(missing) == 0 || l.listen == "" || IsLoopback(l.listen) {
			continue
		}
		summary := "Missing " + strings.Join(missing, " and ")
		detail := fmt.Sprintf("Listening on the non-loopback address %s requires TLS and authentication. "+
			"Add what is missing, listen on 127.0.0.1, or allow everyone to read and change all data: "+
			"insecure = true, or the flag -insecure.",
			l.listen)
		var at *hcl.Attribute
		for _, b := range d.opened[l.name] {
			at = b.attr("listen")
		}
		switch {
		case l.flag != "" && l.name == "server":
			d.reportSetting("flag -listen", summary, detail)
		case l.flag != "":
			d.reportSetting("flag -"+l.name+"-listen", summary, detail)
		case at != nil:
			d.report(at.Expr.Range(), summary, detail)
		}
	}
}

// OpsSkipsClientCertificates reports whether other machines reach the ops port without a client certificate, although
// the gRPC port requires one.
func (c *Config) OpsSkipsClientCertificates() bool {
	required := c.Server.TLS != nil && c.Server.TLS.CA != ""
	checked := c.Metrics.TLS != nil && c.Metrics.TLS.CA != ""
	return required && !checked && !IsLoopback(c.Metrics.Listen)
}

// ParseAllowedHosts returns the names in the value of the flag -allowed-hosts.
func ParseAllowedHosts(flag string) ([]string, error) {
	if flag == "" {
		return nil, nil
	}
	hosts := strings.Split(flag, ",")
	for _, host := range hosts {
		if err := checkAllowedHost(host); err != nil {
			return nil, fmt.Errorf("%q: %w", host, err)
		}
	}
	return hosts, nil
}

func checkAllowedHost(s string) error {
	name := strings.TrimPrefix(s, "*.")
	if checkHost(name) != nil || strings.ContainsAny(name, "*:/") || strings.HasSuffix(name, ".") {
		return errors.New("want a host name without a port, such as pairdb.internal or *.shop.svc")
	}
	return nil
}

// IsLoopback reports whether only processes on this machine can reach an address.
func IsLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err == nil && (host == "localhost" || (ip != nil && ip.IsLoopback()))
}
