// Package witness asks the running coordinators whether they reach a disk. A process that cannot reach a storage node
// itself, for example because its certificate has another authority, must not conclude that the node is gone.
//
// The metadata store carries the messages. The asker writes a question, and every coordinator that sees a new question
// writes a report with the latest heartbeat of each disk. These are the indirect probes of SWIM (Das, Gupta and
// Motivala, 2002).
//
// The invariant: a process counts as alive only if its clock has advanced between two reports that were both written
// after the question. So neither an old report nor a connection to a dead process proves anything.
//
// The command "make test PART=witness" tests this package.
package witness

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// QuestionName names the checkpoint that gets a random token with each question.
	QuestionName = "isolation/question"
	// MajorityName names the checkpoint that gets a random token from each coordinator that sees a new question and
	// reaches a majority of the members.
	MajorityName = "isolation/report"
	reportPrefix = "witness/"
)

const (
	pollInterval = 250 * time.Millisecond
	// answerWait is how long Ask waits for a coordinator, which may have died since its last announcement.
	answerWait = 4 * time.Second
	// heartbeatLifetime exceeds the time between two heartbeats of an idle node.
	heartbeatLifetime = 7 * time.Second
	askTimeout        = answerWait + heartbeatLifetime
)

// Store is the part of the metadata store that carries questions and reports.
type Store interface {
	coord.Checkpoints
	Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error)
}

type report struct {
	Nonce string                  `json:"nonce"`
	Disks map[string]coord.Moment `json:"disks"`
}

// Report answers a question with the heartbeats of the connected nodes, by the UUIDs of their disks.
func Report(ctx context.Context, store coord.Checkpoints, coordinator string, heard map[string]coord.Heartbeat) error {
	r := report{Nonce: rand.Text(), Disks: map[string]coord.Moment{}}
	for disk, h := range heard {
		if time.Since(h.At) < heartbeatLifetime {
			r.Disks[disk] = coord.Moment{Incarnation: h.Incarnation, Clock: h.Clock}
		}
	}
	encoded, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode a report: %w", err)
	}
	return store.SaveCheckpoint(ctx, reportPrefix+coordinator, encoded)
}

// Question asks for a living process with a disk.
type Question struct {
	Asker  string // Asker is the node id of the coordinator that asks, or empty.
	Disk   string // Disk is the UUID of a data directory.
	Except uint64 // Except is the incarnation of a process that does not count, or 0.
}

// Answer is what the other coordinators have reported.
type Answer struct {
	ReachedBy string // ReachedBy is the node id of a coordinator that reaches such a process, or empty.
	Witnessed bool   // Witnessed is set if any coordinator has answered.
	Majority  bool   // Majority is set if a coordinator reaches a majority of the members.
}

// Ask returns the answer within eleven seconds, and at once if no other coordinator runs. The errors are the store's.
func Ask(ctx context.Context, store Store, q Question) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	running, err := store.Coordinators(ctx)
	if err != nil {
		return Answer{}, err
	}
	in := inquiry{Question: q, store: store, initial: map[string][]byte{}, first: map[string]coord.Moment{}}
	for _, c := range running {
		if c.Writer.ID != q.Asker {
			in.witnesses = append(in.witnesses, c.Writer.ID)
		}
	}
	for began := time.Now(); ; {
		done, err := in.poll(ctx, time.Since(began) < answerWait)
		if err != nil || done {
			return in.answer, err
		}
		if err := store.SaveCheckpoint(ctx, QuestionName, []byte(rand.Text())); err != nil {
			return Answer{}, err
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return Answer{}, fmt.Errorf("%w: ask the other coordinators: %w", coord.ErrMetadataUnavailable, ctx.Err())
		}
	}
}

// inquiry is the state of one Ask.
type inquiry struct {
	Question
	store     Store
	witnesses []string
	initial   map[string][]byte       // initial has the checkpoints from before the question, by name.
	first     map[string]coord.Moment // first has the first heartbeat that each witness has reported.
	answer    Answer
}

// poll reads all reports. While patient is set, a witness that has not answered keeps the inquiry open.
func (in *inquiry) poll(ctx context.Context, patient bool) (done bool, err error) {
	done = true
	for _, id := range in.witnesses {
		encoded, err := in.changed(ctx, reportPrefix+id)
		if err != nil {
			return false, err
		}
		var r report
		if json.Unmarshal(encoded, &r) != nil {
			done = done && !patient
			continue
		}
		in.answer.Witnessed = true
		now, heard := r.Disks[in.Disk]
		if !heard || now.Incarnation == in.Except {
			continue
		}
		if first, known := in.first[id]; known && first != now {
			in.answer.ReachedBy = id
			return true, nil
		}
		in.first[id] = now
		done = false
	}
	token, err := in.changed(ctx, MajorityName)
	if token != nil {
		in.answer.Majority = true
		in.answer.Witnessed = true
	}
	return done, err
}

// changed returns a checkpoint, or nil if it is the same as at the first call.
func (in *inquiry) changed(ctx context.Context, name string) ([]byte, error) {
	data, err := in.store.Checkpoint(ctx, name)
	if _, known := in.initial[name]; !known {
		in.initial[name] = data
	}
	if err != nil || bytes.Equal(data, in.initial[name]) {
		return nil, err
	}
	return data, nil
}
