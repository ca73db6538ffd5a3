package redis

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

const (
	// slowFailure is how long a command must have waited for the cluster in vain, to halt the reads behind it too.
	slowFailure = time.Second
	// haltPause is the silence that ends a halted pipeline. It delays the error, and so is far below pipelinePause.
	haltPause = 5 * time.Millisecond
	// maxHalt is for how long new input counts as the halted pipeline. A shared connection may never pause.
	maxHalt = 100 * time.Millisecond
)

// halt keeps the rest of a pipeline from overtaking a failed write. A write in doubt may take effect later, and so
// does one that the client repeats after a temporary error. An error that a retry would meet again, such as NOT_UNIQUE,
// halts nothing. The zero halt lets all commands run.
type halt struct {
	refusal *entry.Failure // refusal is the error for the halted commands, or nil.
	since   time.Time
	// reads is set if reads are halted too. Each could wait for a timeout in turn, long after the client has given up.
	reads bool
}

// note takes the failure of a command that has run for the given time.
func (h *halt) note(f *entry.Failure, writes bool, took time.Duration) {
	unavailable := f.Code == entry.Unavailable || f.Code == entry.DeadlineExceeded
	limited := f.Code == entry.ResourceExhausted && f.RetryAfter > 0 && f.Reason != "QUOTA_EXCEEDED"
	mayFollow := unavailable || limited || f.Code == entry.Aborted || f.Outcome == coord.InDoubt.String()
	slow := unavailable && took >= slowFailure
	if !slow && !(writes && mayFollow) {
		return
	}

	h.reads = h.reads || slow
	h.since = time.Now()
	h.refusal = &entry.Failure{
		Code: f.Code, Reason: f.Reason, Outcome: coord.NotApplied.String(),
		Message: "an earlier command of the pipeline has failed, and this one must not overtake it",
	}
}

// stops reports whether a command on keys must not run.
func (h *halt) stops(j *job) bool { return h.refusal != nil && (j.writes || h.reads) }

// expire ends a halt that has lasted for maxHalt. It is called when input arrives that begins with a new command.
func (h *halt) expire() {
	if h.refusal != nil && time.Since(h.since) > maxHalt {
		*h = halt{}
	}
}

// resumeAfterPipeline ends a halt unless more of the pipeline has arrived. The caller must still hold back the last
// reply, or the client's next pipeline would pass for the rest of this one.
func (c *connection) resumeAfterPipeline() {
	halted := c.session.halt.refusal != nil
	if halted && !c.in.Buffered() && c.socket.staysSilent(haltPause) {
		c.session.halt = halt{}
	}
}
