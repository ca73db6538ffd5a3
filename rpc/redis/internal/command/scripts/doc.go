// Package scripts implements EVAL, EVALSHA and SCRIPT. This package decides how a script runs on the engine;
// package script provides the language.
//
// A script is atomic, and its cost depends on the keys that the script really touches. The names in KEYS are only
// hints, because a name need not be a key. A script takes up to three stages, and only the last stage has an effect:
//
//  1. The script runs without data up to the first key. A script without keys skips the next stage.
//  2. The script runs as an atomic update of that key, or on the result of a read if the script may not write.
//     A script ends here if no other key is touched, and the work fits into smallBudget.
//  3. The script runs as the function of a transaction, which discovers the further keys.
//
// For example, a rate limiter that calls INCR and EXPIRE ends in stage 2, and costs one round of Paxos.
// A script runs at once, within cheapBudget. Once a call has exceeded that budget, the script is known to be costly,
// and every run waits for the tenant's share of the CPU.
// Stage 2 holds up a round of Paxos, so only stage 3 gets fullBudget.
//
// A script that calls KEYS or SCAN repeats stage 3 for each such listing.
// A MULTI block takes the same stages as a whole, even if the block has no scripts.
//
// Sources are stored in internal keys of the tenant, which a coordinator reads when a SHA is not in the cache.
//
// The command "go test ./rpc/redis/internal/command/scripts ./ops/test/protocols/parity" tests this package.
package scripts
