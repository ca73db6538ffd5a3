package cli

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

// healthCommand is the command "health".
type healthCommand struct {
	out *terminal

	base        string // base is the URL of the HTTP server for health checks and metrics.
	live, quiet bool
	timeout     time.Duration
	tls         certs.Files
}

func (g *healthCommand) command() *cli.Command {
	return &cli.Command{
		Name: "health", Usage: "Check whether a process is ready",
		Description: `Asks a coordinator or storage node over HTTP. The exit code is 0 if it is ready
for requests, otherwise 1. Use it as the health check of a container, whose
image contains no other program. The ops server has a port of its own, so
$COORDINATOR_ADDR does not apply.`,
		Flags: append([]cli.Flag{
			&cli.StringFlag{
				Name: "ops", Destination: &g.base, Value: defaultOps, Sources: fromEnv("COORDINATOR_OPS"),
				Usage: "`URL` of the ops server",
			},
			boolFlag(&g.live, "live", "check only whether the process responds"),
			boolFlag(&g.quiet, "quiet", "print nothing if the process is healthy"),
			g.out.jsonFlag(),
			&cli.DurationFlag{
				Name: "timeout", Destination: &g.timeout, Value: 3 * time.Second,
				Usage: "maximum `TIME` to wait for the response",
			},
		}, tlsFlags("With an https URL", &g.tls.CA, &g.tls.Cert, &g.tls.Key)...),
		Action: func(ctx context.Context, _ *cli.Command) error {
			if g.timeout <= 0 {
				return wrongUsage("-timeout must be positive")
			}
			endpoint, err := url.Parse(g.base)
			if err != nil || (endpoint.Scheme != "http" && endpoint.Scheme != "https") || endpoint.Host == "" {
				return wrongUsage("-ops %q is not a URL such as %s", g.base, defaultOps)
			}
			path := "health/ready"
			if g.live {
				path = "health/live"
			}
			ctx, cancel := context.WithTimeout(ctx, g.timeout)
			defer cancel()
			return g.check(ctx, endpoint.JoinPath(path).String(), true)
		},
	}
}

// maxHealthBytes limits how much of a health endpoint's response is read.
const maxHealthBytes = 1 << 20

// defaultOps is the default address of the HTTP server for health checks and metrics.
const defaultOps = "http://" + config.DefaultOpsListen

// healthResponse is the response of the health endpoints.
type healthResponse struct {
	Status string `json:"status"`
	Reason string `json:"reason"`
	Checks []struct {
		Name          string  `json:"name"`
		State         string  `json:"state"`
		LatencyMillis float64 `json:"latency_ms"`
		Error         string  `json:"error"`
	} `json:"checks"`
}

// check asks a health endpoint. With verify, the certificate of an https endpoint must be valid.
func (g *healthCommand) check(ctx context.Context, endpoint string, verify bool) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	if err != nil {
		return fmt.Errorf("ask %s: %w", endpoint, err)
	}
	// A private transport closes the connection with the command, and ignores the environment's proxy settings.
	transport := &http.Transport{DisableKeepAlives: true}
	if !verify {
		transport.TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	} else if request.URL.Scheme == "https" {
		credentials, err := certs.NewClient(g.tls)
		if err != nil {
			return fmt.Errorf("read -ca, -cert and -key: %w", err)
		}
		transport.DialTLSContext = credentials.DialTLS
	}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		var wrapped *url.Error // The text of a url.Error would repeat the method and the address.
		if errors.As(err, &wrapped) {
			err = wrapped.Err
		}
		return fmt.Errorf("ask %s: %w", endpoint, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxHealthBytes))
	if err != nil {
		return fmt.Errorf("read the response of %s: %w", endpoint, err)
	}
	if response.StatusCode == http.StatusBadRequest && strings.Contains(string(body), "HTTPS") {
		// The image's health check cannot know the configuration. It was content with plain text, sends no secret
		// and stays on this machine, so it loses nothing by accepting any certificate.
		if g.live && request.URL.Scheme == "http" && config.IsLoopback(request.URL.Host) {
			secure := *request.URL
			secure.Scheme = "https"
			return g.check(ctx, secure.String(), g.tls.CA != "")
		}
		return fmt.Errorf("the ops server uses TLS; give -ops https://%s and -ca", request.URL.Host)
	}
	var health healthResponse
	if err := json.Unmarshal(body, &health); err != nil || health.Status == "" {
		return fmt.Errorf("%s returned %s; it is not the ops server of a coordinator or storage node",
			endpoint, response.Status)
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSuffix(health.Status+": "+health.Reason, ": "))
	}
	if g.quiet {
		return nil
	}
	rows := [][]string{{health.Status}}
	for _, c := range health.Checks {
		rows = append(rows, []string{
			strings.TrimSuffix(fmt.Sprintf("%s %s %.1fms: %s", c.Name, c.State, c.LatencyMillis, c.Error), ": "),
		})
	}
	return g.out.object(health, g.out.table(rows))
}
