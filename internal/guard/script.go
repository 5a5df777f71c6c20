package guard

import (
	"bytes"
	"errors"
	"os"
	"syscall"
)

// shellCommand returns the command line that runs a script without "#!", as execvp(3) does. It is
// nil if the start has not failed for that reason. A binary for another machine is no script.
func shellCommand(path string, argv []string, failure error) []string {
	if !errors.Is(failure, syscall.ENOEXEC) {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	var start [128]byte
	n, _ := file.Read(start[:])
	if line, _, _ := bytes.Cut(start[:n], []byte("\n")); bytes.IndexByte(line, 0) >= 0 {
		return nil
	}
	return append([]string{"/bin/sh", "--", path}, argv[1:]...)
}
