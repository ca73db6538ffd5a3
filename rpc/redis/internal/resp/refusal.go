package resp

// Cause says why PairDB refuses a command that Redis would execute.
type Cause uint8

// PairDB refuses a command that Redis would execute for one of these causes. All other replies have the zero Cause.
const (
	MemberLimit   Cause = iota + 1 // A collection would exceed redis.max_members.
	SizeLimit                      // A key, a value or a reply is too large.
	WorkLimit                      // A command, a MULTI block or a script needs too much time or memory.
	Unsupported                    // A subcommand or an option is missing, or a command is not available in scripts.
	Missing                        // The command exists in Redis, but not in PairDB.
	ScriptAborted                  // A script was aborted for a cause that is not listed here.
)

// String returns the name of the cause in metrics.
func (c Cause) String() string {
	return [...]string{
		"", "MEMBER_LIMIT", "SIZE_LIMIT", "WORK_LIMIT", "UNSUPPORTED", "UNKNOWN_COMMAND", "SCRIPT_ABORTED",
	}[c]
}

// Refusal returns an error reply for a command that Redis would execute. Client libraries overlook such an error among
// other replies. A refusal therefore aborts the enclosing MULTI block or script without effect, and is counted in the
// metrics. text has no error code.
func Refusal(cause Cause, text string) Reply {
	return Reply{kind: KindError, cause: cause, text: "ERR " + text + " (not_applied)"}
}

// MissingCommand returns the error reply for a script that calls a command which only Redis has.
func MissingCommand(name []byte) Reply {
	r := Refusal(Missing, "Unknown Redis command called from script: '"+Printable(name)+"'")
	r.data = []byte(Printable(name))
	return r
}

// IsRefusal reports whether the reply is an error for a command that Redis would execute.
func (r *Reply) IsRefusal() bool { return r.cause != 0 }

// Cause returns why PairDB has refused a command that Redis would execute, and the command's name if PairDB lacks it.
func (r *Reply) Cause() (cause Cause, command string) { return r.cause, string(r.data) }

// RefusalError carries the error reply for a command that only PairDB refuses, through code that returns Go errors.
type RefusalError struct{ Reply Reply }

func (e *RefusalError) Error() string { return e.Reply.text }
