package redis

import (
	"errors"
	"testing"
)

func TestOneTenantCannotFillAQueue(t *testing.T) {
	s := &Store{queues: []chan *step{make(chan *step, 64)}, shares: shares{calls: map[share]int{}}}
	var err error
	for err == nil {
		err = s.queue(new(step), nil, "greedy")
	}
	if !errors.Is(err, errTooManySteps) || len(s.queues[0]) != 56 {
		t.Errorf("got %v after %d calls", err, len(s.queues[0]))
	}
	if err := s.queue(new(step), nil, "other"); err != nil {
		t.Errorf("another tenant: %v", err)
	}
}
