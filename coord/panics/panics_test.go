package panics

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func explode() { panic(io.EOF) }

func TestGroupPassesAPanicToItsWaiterAfterAllHaveEnded(t *testing.T) {
	var group Group
	ended := false
	group.Go(explode)
	group.Go(func() { ended = true })
	err := Try(group.Wait)
	if err == nil || !ended || !strings.Contains(err.Error(), "panics.explode") {
		t.Errorf("the other goroutine has ended: %v; the waiter got %v, want the stack of explode", ended, err)
	}
}

func TestPanicIsNotTakenForTheErrorThatItCarries(t *testing.T) {
	if err := Try(explode); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("got %v, want a panic that is not io.EOF", err)
	}
}
