package stream

// Signal wakes a goroutine that receives from it. With a capacity of 1, no notification is lost, and several merge.
type Signal chan struct{}

// Notify sends a notification unless one is pending. It never waits.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}
