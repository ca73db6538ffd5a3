package harness

import (
	"fmt"
	"os/exec"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification and response are seccomp_notif and seccomp_notif_resp of seccomp_unotify(2).
type (
	notification struct {
		id         uint64
		pid, flags uint32
		call       int32
		_          [60]byte
	}
	response struct {
		id    uint64
		value int64
		errno int32
		flags uint32
	}
)

// start starts a command whose calls to the disk ask this process for permission, until done is closed.
func (d *Disk) start(cmd *exec.Cmd, done <-chan struct{}) error {
	// The Go runtime would read its CPU limit with an intercepted call, and stop scheduling meanwhile.
	cmd.Env = append(cmd.Environ(), "GODEBUG=updatemaxprocs=0")
	started := make(chan error)
	go func() {
		// The command inherits the filter from this thread, which ends with the goroutine.
		runtime.LockOSThread()
		listener, err := interceptDiskCalls()
		if err == nil {
			go d.serve(listener, done)
			err = cmd.Start()
		}
		started <- err
	}()
	return <-started
}

// interceptDiskCalls installs a seccomp filter for the calling thread. That needs no privilege.
func interceptDiskCalls() (listener int, err error) {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the number of the call
	for _, call := range []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_PREAD64, unix.SYS_FALLOCATE} {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("prctl: %w", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, fmt.Errorf("seccomp: %w", errno)
	}
	return int(fd), nil
}

// serve responds to the intercepted calls while the disk is not frozen, until done is closed.
func (d *Disk) serve(listener int, done <-chan struct{}) {
	defer unix.Close(listener)
	var delayed sync.WaitGroup
	defer delayed.Wait()
	for {
		select {
		case <-done:
			return
		default:
		}
		const milliseconds = 100
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, milliseconds); err != nil || ready[0].Revents&unix.POLLIN == 0 {
			if ready[0].Revents&unix.POLLHUP != 0 {
				return
			}
			continue
		}
		// Both requests fail if a signal has interrupted the call. The process then repeats it.
		var n notification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV,
			uintptr(unsafe.Pointer(&n)))
		if errno != 0 {
			continue
		}
		isSync := n.call == unix.SYS_FSYNC || n.call == unix.SYS_FDATASYNC
		delay := time.Duration(d.delay.Load())
		switch {
		case !isSync:
			d.respond(listener, response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE})
		case delay == 0:
			d.respond(listener, response{id: n.id})
		default:
			delayed.Go(func() {
				time.Sleep(delay)
				d.respond(listener, response{id: n.id})
			})
		}
	}
}

// respond ends an intercepted call, as soon as the disk is not frozen.
func (d *Disk) respond(listener int, r response) {
	d.frozen.Lock()
	defer d.frozen.Unlock()
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND,
		uintptr(unsafe.Pointer(&r)))
}
