//go:build !linux

package harness

import (
	"errors"
	"os/exec"
)

func (d *Disk) start(*exec.Cmd, <-chan struct{}) error {
	return errors.New("only Linux can freeze the disk of a process")
}
