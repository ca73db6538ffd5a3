// Package continuous is the job of "backup -every". It decides when a minute, hourly, daily or full backup is due and
// on which backups it may build, and removes old ones. Package take makes each backup.
//
// The invariant: a backup builds only on one of at least its own level, and a minute backup on no minute backup of
// another hour. So the minute backups of an hour can be removed without breaking a chain that stays.
package continuous
