package resp

// Cause says why PairDB refuses a command that Redis would execute.
type Cause uint8

// The zero Cause belongs to every reply that is not a refusal.
const (
	MemberLimit   Cause = iota + 1 // A collection would exceed redis.max_members.
	SizeLimit                      // A key, a value or a reply is too large.
	WorkLimit                      // A command, a block or a script needs too much time or memory.
	Unsupported                    // A subcommand or an option is missing, or a command is not available in scripts.
	Missing                        // A command is missing.
	ScriptAborted                  // A script has ended for another cause.
)

// String returns the name of the cause in metrics.
func (c Cause) String() string {
	return [...]string{"", "MEMBER_LIMIT", "SIZE_LIMIT", "WORK_LIMIT", "UNSUPPORTED", "UNKNOWN_COMMAND", "SCRIPT_ABORTED"}[c]
}

// Refusal returns an error reply that Redis does not have. Libraries overlook such an error among other replies.
// A refusal therefore aborts the enclosing block or script without effect, and the connection counts the refusal.
// The text has no error code.
func Refusal(cause Cause, text string) Reply {
	return Reply{kind: KindError, cause: cause, text: "ERR " + text + " (not_applied)"}
}

// MissingCommand returns the refusal of a script's command that only Redis has.
func MissingCommand(name []byte) Reply {
	r := Refusal(Missing, "Unknown Redis command called from script: '"+Printable(name)+"'")
	r.data = []byte(Printable(name))
	return r
}

// IsRefusal reports whether the reply is a refusal.
func (r *Reply) IsRefusal() bool { return r.cause != 0 }

// Cause returns the cause of a refusal, and the name of the command if the cause is Missing.
func (r *Reply) Cause() (cause Cause, command string) { return r.cause, string(r.data) }

// RefusalError carries a refusal through code that returns errors.
type RefusalError struct{ Reply Reply }

func (e *RefusalError) Error() string { return e.Reply.text }
