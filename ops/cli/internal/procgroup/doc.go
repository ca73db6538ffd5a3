// Package procgroup signals a command together with the processes that it starts.
package procgroup
