package process

import (
	"errors"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
)

const (
	// maxTables is how many table files a storage node keeps open, if the process has enough file descriptors.
	maxTables = 1000
	// logEvery is the least time between two log lines about failed accepts.
	logEvery = 10 * time.Second
)

// maxConnections returns the connection limit of each protocol: the wanted number,
// or less if file descriptors are scarce.
func (p *process) maxConnections(wanted, protocols int) int {
	possible := p.descriptors.Clients / protocols
	if wanted <= possible {
		return wanted
	}
	p.log.Warn("fewer connections are accepted than configured, because the process may open few files; "+
		"raise its limit (ulimit -n, LimitNOFILE)",
		"connections", possible, "configured", wanted, "files", p.descriptors.Limit)
	return possible
}

// listener logs failures to accept a connection, because the servers retry silently. The listener must
// not wrap the connections: gRPC sets options of a *net.TCPConn.
type listener struct {
	net.Listener
	log  hclog.Logger
	some rate.Sometimes
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		l.some.Do(func() { l.log.Warn("cannot accept a connection", "address", l.Addr().String(), "error", err) })
	}
	return conn, err
}
