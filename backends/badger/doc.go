// Package badger keeps the responses of requests with an idempotency key in a Badger database, for a single
// coordinator. Before coord.ClusterVersion9, the same directory has the records that decide those requests instead.
package badger
