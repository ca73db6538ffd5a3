package harness

import (
	"fmt"
	"net/netip"
	"syscall"
)

// Reserve keeps the kernel from giving the port of an address to a parallel test that asks
// for port 0. It binds a socket without listening, so connections are refused, and a
// server that names the port can still listen there. An address in use needs no reservation.
func Reserve(address string) (release func(), err error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil || !at.Addr().Is4() {
		return func() {}, nil
	}
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("reserve %s: %w", address, err)
	}
	if syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) == nil {
		_ = syscall.Bind(socket, &syscall.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())})
	}
	return func() { syscall.Close(socket) }, nil
}
