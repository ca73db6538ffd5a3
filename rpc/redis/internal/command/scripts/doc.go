// Package scripts has EVAL and its relatives. It decides how a script runs on the engine; package script
// is the language.
//
// A script is atomic, and costs what the keys that it touches require. The names in KEYS decide nothing,
// because they need not be keys. A script takes up to three stages, and only the last one has an effect:
//
//  1. It runs without data until its first key. If it has none, that is all.
//  2. It runs as the function of a conditional operation on that key, or on the result of a read if it
//     may not write. That is all if it touches no other key, and the small budget is enough.
//  3. It runs as the function of a transaction, which finds its further keys.
//
// For example, a rate limiter that calls INCR and EXPIRE ends in stage 2, and costs one round of Paxos.
// Stage 2 runs on a goroutine of the engine that other tenants need, so only stage 3 has the full budget.
// A script that calls KEYS or SCAN repeats stage 3 for each of these listings.
// A MULTI block takes the same stages as a whole, also if it has no scripts.
package scripts
