// Package topology computes the transitions of a coord.Topology. The functions do
// no I/O and never change an argument. A transition returns the next version, which the
// caller stores by compare-and-set.
//
//	pending --Begin--> in progress --Finish--> completed
//	   |                    '--------Cancel--> cancelled
//	   '--Cancel, Fail--> cancelled, failed
//
// The invariants: at most one migration is in progress, and every transition that
// changes the quorums of any key raises the epoch. Adding node D at epoch 4 gives
// the joint epochs 5 and 6, in which operations need quorums of both rings, and then
// epoch 7 with the new ring alone. That is joint consensus (Ongaro, "Consensus:
// Bridging Theory and Practice", 2014, section 4.3). The joint epochs differ only
// for readings (see WithCopied). A draining epoch precedes them (see Drain).
//
// The command "make test PART=topology" tests this package.
package topology
