// Package rollback notices when an idempotency store has gone back in time: after a restart without persistence, a
// failover to a lagging replica, or the restoration of a copy. The method works with every store, and adds no round
// trip to requests.
//
// A store that goes back loses the most recently confirmed records. A Detector therefore samples the last record
// that the store confirmed to this coordinator in each tenth of a second, and looks the samples up once a second.
// Invariant: the newest sample is looked up in every round, until a newer sample has been found.
//
// For example, a primary confirms a, b and c, and a replica that has only a takes over and confirms d. Looking up d
// alone would show nothing. But c is the last record before the failover, so c is either a new sample, or the newest
// sample of the previous round.
//
// Only completed records become samples, because any coordinator may retract an incomplete record. The newest samples
// are saved in the metadata store, so that a loss is also noticed after a restart of the coordinator.
//
// A loss that includes no sample goes unnoticed: if single records are evicted, if the store goes back by less than
// a tenth of a second without a pause, or if the coordinator is killed and the metadata store has only samples from
// before the lost records.
package rollback
