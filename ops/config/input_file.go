package config

import (
	"os"
	"path/filepath"
)

// inputFile decodes the path of a certificate, a key or a password. A relative path that names no file in the working
// directory may name one beside the configuration, so that a folder with all of a host's files works in any place.
func (b *block) inputFile(dst *string, name string) {
	b.text(dst, name, checkPath)
	beside := filepath.Join(filepath.Dir(b.at.Filename), *dst)
	if *dst != "" && !filepath.IsAbs(*dst) && !exists(*dst) && exists(beside) {
		*dst = beside
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
