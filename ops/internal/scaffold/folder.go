package scaffold

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/certs"
)

// These files are in the folder of a host. Only the operator creates variablesFile.
const (
	configurationFile = "pairdb.hcl"
	unitFile          = "pairdb.service"
	variablesFile     = "coordinator.env"
)

// These patterns find a setting in a unit or in its variables. The first group is the value.
var (
	nodeFlag      = regexp.MustCompile(`-storage-node[ =]+"?([^\s"]+)"?`)
	zoneSetting   = regexp.MustCompile(`(?:[ \t]--?zone[ =]+|\bCOORDINATOR_ZONE=)["']?([^\s"']+)`)
	nodeIDSetting = regexp.MustCompile(`(?:[ \t]--?node-id[ =]+|\bCOORDINATOR_NODE_ID=)["']?([^\s"']+)`)
	zoneFlag      = regexp.MustCompile(`[ \t]--?zone[ =]+(\S+)`)
	comment       = regexp.MustCompile(`(^|\s)#.*`)
)

// folder is the folder of a host, with the operator's edits.
type folder struct {
	dir, host       string
	config          *configuration
	unit, variables string    // The text of a missing file is empty.
	node            nodeBlock // node is the storage node that the host runs, or zero.
}

// readFolders returns the folders that have a configuration. Others have only a certificate, or are incomplete.
func readFolders(dir string) (folders []*folder, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if entry.Type().IsRegular() {
			continue
		}
		f, err := readFolder(filepath.Join(dir, entry.Name()), entry.Name())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		folders = append(folders, f)
	}
	return folders, nil
}

func readFolder(dir, host string) (f *folder, err error) {
	f = &folder{dir: dir, host: host}
	if f.config, err = readConfiguration(filepath.Join(dir, configurationFile)); err != nil {
		return nil, err
	}
	if f.unit, err = readOptional(filepath.Join(dir, unitFile)); err != nil {
		return nil, err
	}
	if f.variables, err = readOptional(filepath.Join(dir, variablesFile)); err != nil {
		return nil, err
	}

	// The unit decides, because the block may have an address in another network.
	f.node, _ = f.config.nodeOn(f.host)
	id := findSetting(f.unit, nodeFlag)
	if at := slices.IndexFunc(f.config.nodes, func(n nodeBlock) bool { return n.id == id }); at >= 0 {
		f.node = f.config.nodes[at]
	}
	return f, nil
}

// zone returns the host's zone, as far as its folder has one.
func (f *folder) zone() string {
	if zone := findSetting(f.unit+"\n"+f.variables, zoneSetting); zone != "" {
		return zone
	}
	return stringOf(f.config.body.Attributes["zone"])
}

// copyTo completes dir, the folder of another host, which has its certificate and runs the node with the id.
// The configuration gets a block for each of the nodes. Files that are already there stay.
func (f *folder) copyTo(dir, id string, nodes []nodeBlock, sameZone bool) error {
	names, err := f.filesInUse()
	if err != nil {
		return err
	}
	// The configuration is the last file, because it marks the folder as complete.
	for _, name := range append(names, configurationFile) {
		source := filepath.Join(f.dir, name)
		info, err := os.Stat(source)
		if err != nil {
			return err
		}
		text, err := readOptional(source)
		if err != nil {
			return err
		}

		switch name {
		case configurationFile:
			text = f.config.adapt(f.host, dir, sameZone) + f.config.missingBlocks(nodes)
		case unitFile, variablesFile:
			text = adaptUnit(text, id, sameZone)
		}
		if err := certs.Create(dir, name, text, info.Mode().Perm()); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// filesInUse returns the unit, and the other files that it or the configuration names. So a trial's log is left out.
func (f *folder) filesInUse() (names []string, err error) {
	entries, err := os.ReadDir(f.dir)
	if err != nil {
		return nil, err
	}
	words := f.words()
	for _, entry := range entries {
		name := entry.Name()
		used := name == unitFile || slices.Contains(words, name)
		// The new host has a certificate and a key of its own.
		own := slices.Contains([]string{configurationFile, "host.pem", "host-key.pem"}, name)
		if info, err := os.Stat(filepath.Join(f.dir, name)); err == nil && info.Mode().IsRegular() && used && !own {
			names = append(names, name)
		}
	}
	return names, nil
}

// subfoldersInUse returns the folders that the unit or the configuration names, apart from a trial's data.
func (f *folder) subfoldersInUse() (names []string) {
	entries, _ := os.ReadDir(f.dir) // copyTo reports a folder that cannot be read.
	words := f.words()
	for _, entry := range entries {
		if entry.IsDir() && entry.Name() != "data" && slices.Contains(words, entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	return names
}

// words returns all that may be the name of a file in the unit or the configuration.
func (f *folder) words() []string {
	return regexp.MustCompile(`[\w.@+-]+`).FindAllString(comment.ReplaceAllString(f.config.text+"\n"+f.unit, ""), -1)
}

// adaptUnit returns a unit, or its variables, for the host of another storage node.
func adaptUnit(text, node string, sameZone bool) string {
	text = replaceSetting(text, nodeFlag, node)
	text = replaceSetting(text, nodeIDSetting, "auto")
	if sameZone {
		return text
	}
	// An empty variable has no effect, but a flag needs a value.
	return replaceSetting(zoneFlag.ReplaceAllString(text, ""), zoneSetting, "")
}

// findSetting returns the first value of a setting outside of comments, or the empty text.
func findSetting(text string, setting *regexp.Regexp) string {
	if found := setting.FindStringSubmatch(comment.ReplaceAllString(text, "")); found != nil {
		return found[1]
	}
	return ""
}

func replaceSetting(text string, setting *regexp.Regexp, value string) string {
	for _, at := range slices.Backward(setting.FindAllStringSubmatchIndex(text, -1)) {
		text = text[:at[2]] + value + text[at[3]:]
	}
	return text
}

// findVariable returns where a shell script has the last value of a variable, without quotes, or an empty range.
func findVariable(script, name string) (start, end int) {
	assignment := regexp.MustCompile(`(?m)^[ \t]*(?:export +)?` + name + `=["']?((?:, +|[^\s"';])*)`)
	for _, at := range assignment.FindAllStringSubmatchIndex(script, -1) {
		start, end = at[2], at[3]
	}
	return start, end
}
