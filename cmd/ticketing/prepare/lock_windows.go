package prepare

import (
	"errors"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// lockDir locks a directory by opening a file in it exclusively. It returns errLocked if another run has the
// file open.
func lockDir(dir string) (unlock func(), err error) {
	path, err := windows.UTF16PtrFromString(filepath.Join(dir, ".lock"))
	if err != nil {
		return nil, err
	}
	const unshared = 0
	file, err := windows.CreateFile(path, windows.GENERIC_WRITE, unshared, nil, windows.OPEN_ALWAYS, windows.FILE_FLAG_DELETE_ON_CLOSE, 0)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, errLocked
	}
	return func() { windows.CloseHandle(file) }, err
}
