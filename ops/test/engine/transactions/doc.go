// Package transactions has a directed scenario for each rule of transactions. They run on a whole
// cluster in virtual time (package cluster), and delay or lose single calls. Each is also run with
// the rule removed. The runs with random faults are in package cluster.
package transactions
