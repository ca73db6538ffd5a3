//go:build !unix

package process

func maxDescriptors() int { return unlimited }
