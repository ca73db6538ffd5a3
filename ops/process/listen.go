package process

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/service"
)

// listen opens a listener that is closed when the process ends. An error names the flag that changes the address.
func (p *process) listen(address, flag string) (net.Listener, error) {
	l, err := p.bind(address, flag)
	if err != nil {
		return nil, err
	}
	p.onClose("listener", func() error {
		_ = l.Close() // A server that was started has closed the listener already.
		return nil
	})
	return l, nil
}

// bind is listen for a listener that the caller hands to a server at once.
func (p *process) bind(address, flag string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &addressInUse{address, flag}
	}
	if err != nil {
		err = fmt.Errorf("listen on %s (%s): %w", address, flag, err)
		// Only a malformed address is invalid. A name or an interface may appear later.
		if errors.As(err, new(*net.AddrError)) {
			err = service.Invalid(err)
		}
		return nil, err
	}
	return &listener{Listener: l, log: p.log, some: rate.Sometimes{Interval: logEvery}}, nil
}

// addressInUse is the error of an address on which another process listens.
type addressInUse struct{ address, flag string }

func (e *addressInUse) Error() string {
	return fmt.Sprintf("address %s is in use; unless this server runs already, choose another with %s HOST:PORT",
		e.address, e.flag)
}

func (e *addressInUse) Unwrap() error { return syscall.EADDRINUSE }

// checkExposure rejects a storage node that listens on a non-loopback address without requiring client certificates.
// Profiles on a non-loopback address are rejected too, because storage nodes cannot check tokens.
func checkExposure(o config.StorageProcess) error {
	if o.Insecure {
		return nil
	}
	if o.TLS.CA == "" && !config.IsLoopback(o.Listen) {
		return fmt.Errorf("-listen %s is not a loopback address: require client certificates with -tls-cert, "+
			"-tls-key and -tls-client-ca, or allow everyone to read and change all data with -insecure", o.Listen)
	}
	if o.PProf && !config.IsLoopback(o.OpsListen) {
		return fmt.Errorf("-ops-listen %s is not a loopback address: -pprof needs a loopback address, or -insecure",
			o.OpsListen)
	}
	return nil
}

// reachable returns the address at which other machines reach a listener. For a listener on all interfaces,
// the host is the name of this machine.
func reachable(addr net.Addr) (string, error) {
	host, port, err := net.SplitHostPort(addr.String())
	if err != nil {
		return "", fmt.Errorf("derive the address for others from %s: %w", addr, err)
	}
	if net.ParseIP(host).IsUnspecified() {
		if host, err = os.Hostname(); err != nil {
			return "", fmt.Errorf("derive the address for others from %s: %w", addr, err)
		}
	}
	return net.JoinHostPort(host, port), nil
}
