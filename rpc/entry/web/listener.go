package web

import "net"

// Secured returns a listener that adds TLS to each connection by calling secure. If secure is nil, the result is l.
func Secured(l net.Listener, secure func(net.Conn) net.Conn) net.Listener {
	if secure == nil {
		return l
	}
	return &secured{l, secure}
}

// secured is a listener whose connections use TLS.
type secured struct {
	net.Listener
	secure func(net.Conn) net.Conn
}

func (l *secured) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.secure(conn), nil
}
