package guard

import (
	"bytes"
	"errors"
	"os"
	"syscall"
)

// shellCommand returns the command line that runs a script without "#!" through /bin/sh, as execvp(3) does.
// failure is the error of executing path directly. The result is nil if that error has another cause, or if
// the file is a binary, such as one for another architecture.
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
	if line, _, _ := bytes.Cut(start[:n], []byte("\n")); bytes.IndexByte(line, 0) >= 0 { // a NUL marks a binary
		return nil
	}
	return append([]string{"/bin/sh", "--", path}, argv[1:]...)
}
