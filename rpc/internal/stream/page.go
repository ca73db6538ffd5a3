package stream

// A page of keys that shares a stream or a request with other operations has at most PageKeys keys and folders, and
// PageBytes of names and values.
const (
	PageKeys  = 128
	PageBytes = 256 << 10
)

// ListingBytes estimates the memory of a listing in flight, for a page of 1 to PageKeys keys. Both ends of a stream
// use this estimate, so that a client can wait before a coordinator would reject the listing.
func ListingBytes(keys int, values bool) int {
	const least, perName, perValue = 8 << 10, 128, 384
	if values {
		return max(least, keys*(perName+perValue))
	}
	return max(least, keys*perName)
}
