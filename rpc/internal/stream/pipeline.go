package stream

// PipelineHeader is the response header in which a coordinator names the requests that its Pipeline stream takes
// besides those for single keys. The other constants are its values.
const (
	PipelineHeader       = "pairdb-pipeline"
	PipelineLists        = "list"
	PipelineTransactions = "transact"
)

// A transaction on a Pipeline stream has at most TransactionElements comparisons and steps, whose encoding has at most
// TransactionBytes. So little work needs no CPU slot, and does not hold up the stream's other operations.
const (
	TransactionElements = 128
	TransactionBytes    = 16 << 10
)

// TransactionMemory is like ListingBytes, for a transaction whose encoding has the given size.
func TransactionMemory(encodedBytes int) int {
	const least = 8 << 10
	return max(least, 2*encodedBytes)
}
