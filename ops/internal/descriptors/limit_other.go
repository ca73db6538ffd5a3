//go:build !unix

package descriptors

func maxDescriptors() int { return unlimited }
