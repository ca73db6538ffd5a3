package process

import (
	"errors"
	"slices"
	"syscall"

	"github.com/pairdb/coordinator/ops/internal/service"
)

// reportStarted tells systemd that the configuration is accepted. The call must precede everything that waits for a
// disk's recovery or for another machine, because systemd ends a start that takes long.
func (p *process) reportStarted() {
	if err := service.Started(); err != nil {
		p.log.Warn("the start is not reported", "error", err)
	}
}

// blameConfiguration marks an error of reading the configuration, or a file that it names, as one that no restart
// repairs. A fault of the machine, such as a full disk, may pass, and stays unmarked.
func blameConfiguration(err error) error {
	wrongPath := []syscall.Errno{syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.EACCES}
	var errno syscall.Errno
	if errors.As(err, &errno) && !slices.Contains(wrongPath, errno) {
		return err
	}
	return service.Invalid(err)
}
