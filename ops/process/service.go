package process

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/pairdb/coordinator/coord/engine"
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

// blameDisk marks the refusal of a disk that a replacement has superseded as final. Other errors stay unmarked.
func blameDisk(err error) error {
	// The text is compared, because the error of -join has crossed the network.
	if strings.Contains(err.Error(), engine.ErrSuperseded.Error()) {
		return service.Final(err)
	}
	return err
}
