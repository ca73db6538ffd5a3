// Package operations tests what an operator does, on a whole cluster in virtual time. The tests share one test
// program, because each program takes seconds to link. A file's name begins with its subject:
//
//   - mistakes: a process with the wrong disk, metadata store or address takes nothing from a running cluster.
//   - remedies: each problem that the command "status" reports is caused, and the printed advice must lead to a
//     healthy cluster with all keys. Some problems need real processes.
//   - recovery: how a cluster is founded, and how an empty metadata store becomes the cluster's store.
//   - continuous: the command "backup -every", and the chains of backups that it makes.
//   - upgrade: a cluster whose processes run different builds.
//
// The packages below this one start real processes, or read the files of earlier releases.
package operations
