package postgrestest

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// template is the data directory that initdb has made for the first server of this process. Later servers get a
// copy, which costs far less. The template is kept in memory, so that nothing stays behind when the process ends.
var template struct {
	sync.Mutex
	files []file
}

// file is a file or a directory, with its path inside the data directory.
type file struct {
	path    string
	isDir   bool
	content []byte
}

// createData creates the data directory of a new server.
func (s *Server) createData() (err error) {
	template.Lock()
	defer template.Unlock()
	if template.files != nil {
		return s.writeData(template.files)
	}

	if err := s.initdb(); err != nil {
		return err
	}
	template.files, err = s.readData()
	return err
}

func (s *Server) initdb() error {
	passwordFile := filepath.Join(s.dir, "password")
	if err := os.WriteFile(passwordFile, []byte(Password), 0o644); err != nil {
		return err
	}
	initdb := filepath.Join(s.bin, "initdb")
	help, err := run(s.credential, s.dir, initdb, "--help")
	if err != nil {
		return err
	}

	args := []string{
		"-D", s.data(), "-U", admin, "-A", "scram-sha-256", "--pwfile", passwordFile,
		"-E", "UTF8", "--locale", "C", "--no-sync",
	}
	if strings.Contains(help, "--icu-locale") {
		// Like many production servers, the test server does not sort text by bytes.
		args = append(args, "--locale-provider", "icu", "--icu-locale", "en")
	}
	_, err = run(s.credential, s.dir, initdb, args...)
	return err
}

// readData returns the contents of the data directory. A directory precedes its files.
func (s *Server) readData() ([]file, error) {
	var files []file
	data := os.DirFS(s.data())
	err := fs.WalkDir(data, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		f := file{path: path, isDir: entry.IsDir()}
		if !f.isDir {
			f.content, err = fs.ReadFile(data, path)
		}
		files = append(files, f)
		return err
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

func (s *Server) writeData(files []file) (err error) {
	for _, f := range files {
		path := filepath.Join(s.data(), f.path)
		if f.isDir {
			err = os.Mkdir(path, 0o700)
		} else {
			err = os.WriteFile(path, f.content, 0o600)
		}
		if err != nil {
			return err
		}
		if err := s.own(path); err != nil {
			return err
		}
	}
	return nil
}

// own gives a file to the account under which the server runs.
func (s *Server) own(path string) error {
	if s.credential == nil {
		return nil
	}
	return os.Chown(path, int(s.credential.Uid), int(s.credential.Gid))
}
