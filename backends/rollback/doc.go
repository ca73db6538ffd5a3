// Package rollback notices when an idempotency store has gone back in time: after a restart
// without persistence, a failover to a replica that lags, or the restoration of a copy. It
// works with every store, and adds no round trip to requests.
//
// A store that goes back loses the records that it has confirmed last. A Detector therefore
// keeps, as samples, the last record that its coordinator was confirmed in each tenth of a
// second, and looks them up once a second. Invariant: the newest sample is looked up in every
// round, until a newer one has been found.
//
// For example, a primary confirms a, b and c, and a replica that has only a takes over and
// confirms d. Looking up d alone would show nothing. But c is the last record before the
// failover, so it is either a new sample, or the newest one of the previous round.
//
// Only completed records are samples, because any coordinator may retract the others. The
// newest samples are saved in the metadata store, so that a loss is also noticed after a
// restart of the coordinator.
//
// A loss goes unnoticed if it includes no sample: if single records are evicted, if the
// store goes back by less than a tenth of a second without a pause, or if the coordinator is
// killed and the metadata store has only samples from before the lost records.
package rollback
