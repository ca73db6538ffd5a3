// Package recovery tests, in virtual time, how a cluster is founded and how an empty metadata store becomes the
// cluster's store. The package has no code of its own.
package recovery
